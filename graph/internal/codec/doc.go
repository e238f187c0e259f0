// Package codec defines the stored formats of a shard: keys, rows and Raft log commands.
//
// In the layouts, [n] is a big-endian field of n bytes, ±x is a signed varint, and "x" is a byte
// string prefixed by its uvarint length. Other fields are uvarints. Command encoders include the
// kind byte, and command decoders take the body that follows it. Decoders return kv.ErrCorruption
// for malformed input, and their results may alias the input.
//
// # Field encoding
//
// Commands and rows that are not on the path of a client's read or write have no encoder of their
// own. They are encoded as a Go value: an integer as a uvarint, a bool as one byte, a string or []byte
// as "x", any other slice as its length and its elements, and an array as its elements. A struct is
// encoded as a number n and its first n fields, which leaves out the trailing fields that are zero or
// empty. A value has exactly one encoding, which replica checksums rely on. Decode rejects trailing
// bytes, unknown fields and integers that do not fit their field.
//
// The table in layout.go gives the stored fields of each struct and their order. A golden file pins
// that table and the types of the fields.
//
// # Extending a format
//
// Records, mutations, edits and saved results have a uvarint of flags, and a struct can gain fields at
// its end. A value that does not use a new flag or field keeps its bytes, so one decoder reads both the
// old and the new values. Decoders reject the kinds, flags and fields that they do not know, so nothing may
// use a new one before the shard has its feature level. See docs/development.md#change-a-format.
//
// # Keys
//
// Data keys start with a slot, so a shard's data is one key range and a split moves no data rows.
// Shard-local keys sort after all slots.
//
//	vertex             slot [2] | vertex type [2] | vertex ID [8]
//	list head          vertex | 0x10 | edge type [2] | direction [1]
//	list page          list head | order [1] | page number [4]
//	counter row        vertex | 0x20
//	string ID          vertex | 0x21
//	vertex mark        slot [2] | 0xFFFD | vertex type [2] | vertex ID [8]
//	per-slot rows      slot [2] | 0xFFFE | kind [1] | suffix (see AppendSlotRowPrefix)
//	free-form counter  slot [2] | 0xFFFF | key
//	shard-local row    0xFFF0 | shard [4] | family [1] | suffix (see LocalPrefix)
//	catalog row        0xFFF1 | see package catalog
//	ranking checkpoint 0xFFF2 | shard [4] | key of the ranking, or TotalsKey (not replicated)
package codec
