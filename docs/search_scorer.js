// Sphinx gives a page its top score if any heading has any word of the query, and then sorts by name.
// `score` puts the results first whose own title has most of the words. The other values are the defaults of Sphinx.
var Scorer = {
  score: ([, title, , , score]) => {
    const query = new URLSearchParams(window.location.search).get("q") ?? "";
    const words = query.toLowerCase().split(/\s+/).filter((word) => word.length > 2);
    return score + words.filter((word) => title.toLowerCase().includes(word)).length;
  },
  objNameMatch: 11,
  objPartialMatch: 6,
  objPrio: { 0: 15, 1: 5, 2: -5 },
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
};
