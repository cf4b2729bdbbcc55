// hooks.py appends this file to the theme's search worker, which exports its copy of lunr.

// lunr can weight documents, but this version of the theme does not pass the weight on.
const addDocument = lunr.Builder.prototype.add;
lunr.Builder.prototype.add = function (entry) {
  addDocument.call(this, entry, { boost: entry.boost });
};

// The theme removes the stemmer from lunr's pipelines. Keep it, so that "hosts" finds "host".
lunr.Pipeline.prototype.remove = function () {};

// The theme searches for the last word as a prefix, which is neither stemmed nor freed of a question
// mark. Do that only for a word that no page has, because the reader is probably still typing it.
lunr.Index.prototype.search = function (text) {
  const words = lunr.tokenizer(text).map((token) => lunr.trimmer(token).toString()).filter(Boolean);
  const isKnown = (word) =>
    !lunr.stopWordFilter(new lunr.Token(word)) || this.pipeline.runString(word)[0] in this.invertedIndex;
  return this.query((query) => {
    words.forEach((word, i) => {
      if (i === words.length - 1 && !isKnown(word)) {
        query.term(word, { usePipeline: false, wildcard: lunr.Query.wildcard.TRAILING });
      } else {
        query.term(word);
      }
    });
  });
};
