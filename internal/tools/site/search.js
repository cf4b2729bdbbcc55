// hooks.py appends this file to the theme's search worker, which exports its copy of lunr.

const splitWords = (text) => lunr.tokenizer(text).map((token) => lunr.trimmer(token).toString()).filter(Boolean);

// Hyphens separate words. A flag also becomes one word, so that "--join" prefers the flag to the verb.
const addFlagWords = (text) => text.replace(/--[a-z][a-z0-9-]*/g, (flag) => `${flag} ${flag.replaceAll("-", "_")} `);

// The words of all pages. The index has only their stems, such as "replic" for "replication".
const vocabulary = new Set();

// lunr can weight documents, but this version of the theme does not pass the weight on.
const addDocument = lunr.Builder.prototype.add;
lunr.Builder.prototype.add = function (entry) {
  const text = addFlagWords(entry.text);
  splitWords(`${entry.title} ${text}`).forEach((word) => vocabulary.add(word));
  addDocument.call(this, { ...entry, text }, { boost: entry.boost });
};

// The theme removes the stemmer from lunr's pipelines. Keep it, so that "hosts" finds "host".
lunr.Pipeline.prototype.remove = function () {};

// A query has no operators. lunr's parser would refuse "--join" and "localhost:7070".
lunr.QueryParser.prototype.parse = function () {
  return this.query.term(splitWords(this.lexer.str));
};

// If no page has the last word, the reader is probably still typing it: search for its completions too.
lunr.Index.prototype.search = function (text) {
  const words = splitWords(addFlagWords(text));
  const last = words.at(-1);
  if (last && !vocabulary.has(last)) {
    words.push(...[...vocabulary].filter((word) => word.startsWith(last)));
  }
  const stems = new Set(words.flatMap((word) => this.pipeline.runString(word)));
  if (stems.size === 0) return [];
  return this.query((query) => query.term([...stems], { usePipeline: false }));
};
