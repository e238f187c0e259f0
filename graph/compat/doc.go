// Package compat tests that this version reads what earlier releases wrote. It has no other code.
//
// Each numbered directory in testdata is the fixture of one release. Commit 06c9a2be wrote 0.0, and 4c5c9ada
// wrote 0.1. A fixture has these files:
//
//	data.zip      the data directory of a node that crashed with unapplied log entries and running jobs
//	backups.zip   a backup location with one backup and a change archive
//	issued.json   the tokens and API keys that the node returned, and the times of the archive
//	contents.txt  the edges, counters and periods that all of them must contain, written by hand
//
// The generator writes the same kinds of data in three rounds, each time to different vertices. The
// backup has round 1, the archive adds round 2, and the Raft log of the data directory adds round 3. Each
// feature therefore appears as backup rows, as archived changes, as stored rows and as log commands.
//
// The generator's node has a clock that starts in 2020, and so do the nodes that read a fixture. Nothing
// in a fixture expires as real time passes.
//
// The directory relaxed has data that was valid when it was stored, and that today's rules refuse as input.
//
// A released fixture never changes. docs/development.md#change-a-format explains when to add one:
//
//	go test ./graph/compat -run TestFixturesStayReadable -generate 0.2
package compat
