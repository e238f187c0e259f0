// Package layout encodes the keys and values of the Redis cache.
//
// # Keys
//
// The keys of a slot share a hash tag, so a script can update them atomically. The prefix "l2" is
// the format version. The slot is hexadecimal. Other numbers are in base 64 (0-9, a-z, A-Z, -, _),
// and the nonce always has eight digits.
//
//	l2{<slot>}:<cluster tag XOR epoch ID>         slot header
//	l2{<slot>}<nonce>c<type>.<id>                 packed counts
//	l2{<slot>}<nonce>l<type>.<id>><edge>          newest edges ('>' outgoing, '<' incoming)
//	l2{<slot>}<nonce>b<type>.<id>><edge>.<block>  bitmap
//
// # Values
//
// Sizes are in bytes and integers are big-endian.
//
//	slot header     nonce [8] | applied position [8]
//	packed counts   position [8] | fields (see cache.Counts)
//	complete list   position [8] | flags [1] | edges, oldest first
//	partial list    position [8] | flags [1] | total [8] | cutoff edge [16] | edges
//	bitmap          position [8] | bitmap [256]
//	edge            time with the sign bit flipped [8] | neighbor [8]
//
// Flag 1 means that some edges have properties. Flag 2 marks a partial list.
package layout
