// Package backup stores incremental backups in a directory or another [Storage]. Rows are grouped
// into content-addressed data blocks that backups share. Index blocks list the data blocks of a
// shard, and each backup has a manifest that lists its index blocks. No operation holds the whole
// index in memory. No backup depends on another, and the files can be copied with ordinary tools.
//
//	LOCK*                     lock files, which depend on the Storage
//	2026-12-17T06-01-02.345Z  manifest, named after the backup's start time
//	blocks/3f/3f9a…           block, named after the SHA-256 of its content
//	changes/CLUSTER/…         segment of the change archive; see [Segment]
//	revoked-keys/ID           empty file that records the revocation of an API key
//	NAME.1234.part            temporary file for NAME
//
// Integers are big-endian, and each checksum covers all preceding bytes of its file.
//
//	block     "LIANABLK" [8] | format [1] | content length [4] | zstd frame | CRC-32C [4]
//	content   data block:  n × (length uvarint | key | length uvarint | value), in key order
//	          index block: JSON array of up to 4,096 Block values
//	          segment:     format [1] | length uvarint | header as JSON | n × (length uvarint | row)
//	manifest  "LIANABAK" [8] | format [1] | Manifest as JSON | SHA-256 [32]
//
// The manifest is written after its blocks are durable, so a backup with a manifest is complete.
//
// Block boundaries are chosen by hashing keys (content-defined chunking). Inserting or deleting a
// row therefore changes only nearby blocks, and the next backup reuses the rest.
//
// # Change archive
//
// A segment is a block that holds change log rows of all shards. Its name includes a hash of its
// content and the hash of its parent, the segment that it continues. A listing therefore shows
// which segments form a chain without gaps. Segments are never replaced, so archivers need no lock:
// if two of them continue the same segment, the chain forks, and each branch is complete. A backup
// can be rolled forward along any chain that starts at or before its positions. If no single chain is
// intact, [Repository.SalvageChain] joins parts of several by their positions.
//
// # Epochs
//
// After a recovery, the nodes that were declared lost may keep running, and give the same positions
// and times to other changes. Backups and segments therefore have an epoch. A chain continues only
// the backups of its own epoch, and a repository that has data of a later epoch accepts no backup
// of an earlier one.
//
// # Histories
//
// A cluster that starts from an old copy of its disks keeps its epoch, but also reuses positions. Each
// position therefore has a timeline. A writer calls [Tips.CheckCluster] before it adds anything. Two
// copies that run at the same time can both pass that check, so readers compare the timelines too.
package backup
