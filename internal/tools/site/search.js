// hooks.py appends this file to the theme's search worker, which exports its copy of lunr.

// lunr can weight documents, but this version of the theme does not pass the weight on.
const addDocument = lunr.Builder.prototype.add;
lunr.Builder.prototype.add = function (entry) {
  addDocument.call(this, entry, { boost: entry.boost });
};
