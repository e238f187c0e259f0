// Package resp serves Liana's counters over the Redis protocol (RESP2 and RESP3). docs/resp.md
// describes the behavior that clients see.
//
// A connection processes all commands that have arrived as one batch:
//
//   - The decoder parses the commands.
//   - The planner turns each command into counter edits and a pendingReply. Its helpers return
//     errors as errText, the Redis error to send, which is empty on success.
//   - The batch sends its writes to the Backend in one call, so a pipeline costs one Raft log entry
//     per shard.
//   - The replies are rendered in command order and passed to the outputBuffer.
//
// The command, not the key, selects the data type: string commands address a named counter, and
// hash commands address the metrics of a vertex. In Redis, the first write fixes the type of a key.
// Enforcing that rule here would make every write consult two shards, because a key's counter and
// its metrics are stored separately.
//
// The redcon library is used only to encode replies. Its server loop executes commands one at a
// time and does not limit arguments or buffers.
package resp
