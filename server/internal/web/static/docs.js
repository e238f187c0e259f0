// These services and operations are listed first, so that the page opens with adding a like.
// The services for applications precede those for operators, which precede those for Liana's tools.
const first = [
  "Graph", "Counters", "Changes", "Admin", "Cluster", "Cache",
  "Graph_AddEdge", "Graph_DeleteEdge", "Graph_HasEdge", "Graph_CountEdges", "Graph_ListEdges", "Graph_GetVertices",
];
const rank = (name) => (first.includes(name) ? first.indexOf(name) : first.length);
const compare = (a, b) => rank(a) - rank(b) || a.localeCompare(b);
const idOf = (operation) => operation.getIn(["operation", "operationId"]);

window.ui = SwaggerUIBundle({
  url: "/openapi.json",
  dom_id: "#api",
  validatorUrl: null, // keeps Swagger UI from contacting its online validator
  tagsSorter: compare,
  operationsSorter: (a, b) => compare(idOf(a), idOf(b)),
  deepLinking: true,
  defaultModelsExpandDepth: 0,
  tryItOutEnabled: true,
  displayRequestDuration: true,
});
