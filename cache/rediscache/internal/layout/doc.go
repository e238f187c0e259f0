// Package layout encodes the keys and values of the Redis cache.
//
// # Keys
//
// The keys of a slot share a hash tag, so a script can update them atomically. The prefix "l3" is
// the format version. The slot is hexadecimal. Other numbers are in base 64 (0-9, a-z, A-Z, -, _),
// and the nonce always has eight digits.
//
//	l3{<slot>}:<cluster tag XOR epoch ID>         slot header
//	l3{<slot>}<nonce>c<type>.<id>                 packed counts
//	l3{<slot>}<nonce>l<type>.<id>><edge>          newest edges ('>' outgoing, '<' incoming)
//	l3{<slot>}<nonce>b<type>.<id>><edge>.<block>  bitmap
//
// # Values
//
// Sizes are in bytes and integers are big-endian.
//
//	slot header     nonce [8] | applied position [8] | timeline [4]
//	packed counts   position [8] | cache.Counts
//	newest edges    position [8] | cache.NewestEdges
//	bitmap          position [8] | cache.Bitmap [256]
package layout
