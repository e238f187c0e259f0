// Package graph defines Liana's data model: vertices, edges, counters, the schema, slots and their
// owners, consistency tokens, request validation and errors. It does no I/O.
//
// # Edges
//
// An edge is stored twice. The forward edge, in the source's Out list, is authoritative. The
// inverse edge, in the destination's In list, follows through an outbox. A symmetric edge has its
// forward edge at the smaller ID, and both endpoints keep it in their Out lists.
//
// # Slots and positions
//
// A vertex hashes to a [Slot], and each shard owns a range of slots. A shard numbers its changes
// with increasing positions. The child of a split continues from its parent's position, so the
// positions of a slot never decrease. A [Token] holds the positions that a client has seen.
//
// # Files
//
// Most files are named after the one thing that they define:
//
//   - Vertices and edges: types.go has [Vertex] and the IDs of types. See also string_id.go, list.go, props.go,
//     edge_options.go, and variants.go for edge types with several destination types.
//   - Counts: counter.go, periods.go, ranking.go and totals.go. sum.go and weights.go have their arithmetic.
//   - Writes: mutation.go, quota.go, job.go for background jobs, and upload.go for bulk loads and restores.
//   - Reads: read.go has the options of all reads. See also lookup.go, columns.go for lookups of many vertices,
//     page_token.go, and fill.go for the reads that load a cache.
//   - Consistency: token.go, and session.go for protocols whose clients pass no tokens.
//   - Change logs: change.go and cause.go.
//   - Placement: slot.go and owners.go. metadata.go holds a node's view of the owners, the schema and the time, and
//     feature_level.go adds the cluster's feature level.
//   - Checks of requests: validate.go, mutation_validate.go, limits.go and errors.go.
//   - Storage and status: merger.go, vertex_filter.go, health.go and hot_key.go.
//
// schema.go defines the [Schema], and the other schema_*.go files follow its life:
//
//   - schema_encoding.go and schema_yaml.go read and write it. schema_build.go checks what every schema must
//     satisfy, and schema_options.go, schema_periods.go and schema_ranking.go handle one feature each.
//   - schema_change.go derives a successor. schema_ids.go assigns its IDs, schema_rules.go has the rules for new
//     definitions, and schema_level.go finds the feature level that it needs.
//   - schema_history.go remembers what was dropped, and schema_identity.go tells types, versions and
//     clusters apart.
//   - schema_computation.go tracks the derived counters that are still being computed, and schema_coverage.go finds
//     the stored data that a new rule does not cover.
//
// # Packages
//
// Package router sends each request to a node that can serve it. There, package store proposes
// writes to the shard's Raft group and serves reads from immutable views. Packages query and watch
// build traversals, set operations and change streams on those reads. Package check verifies and
// repairs the stored data.
package graph
