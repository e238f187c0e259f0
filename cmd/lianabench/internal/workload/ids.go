package workload

import "fmt"

// IDs selects a one-to-one mapping from ranks to vertex IDs. A rank is the zero-based index of a
// vertex; in skewed workloads, rank 0 is the most popular. Dense IDs are a permutation of 1 to n,
// so popular vertices are not adjacent. Scattered IDs span 62 bits, like Snowflake or random IDs.
type IDs struct {
	scattered bool
}

// ParseIDs parses "dense" or "scattered".
func ParseIDs(s string) (IDs, error) {
	switch s {
	case "dense":
		return IDs{}, nil
	case "scattered":
		return IDs{scattered: true}, nil
	}
	return IDs{}, fmt.Errorf("unknown vertex ID distribution %q (allowed: dense, scattered)", s)
}

func (d IDs) String() string {
	if d.scattered {
		return "scattered"
	}
	return "dense"
}

// Space returns a Space that assigns IDs to n vertices of one type.
func (d IDs) Space(n int) Space {
	return Space{scattered: d.scattered, n: uint64(n), stride: stride(n)}
}

// Space maps the zero-based index (rank) of each vertex of one type to a vertex ID.
type Space struct {
	scattered bool
	n, stride uint64
}

// ID returns the ID of the vertex with the given zero-based index. If IDs are not scattered and
// rank is at least the size of the Space, the ID is rank+1.
func (s Space) ID(rank int) uint64 {
	r := uint64(rank)
	switch {
	case s.scattered:
		return scatter62(r + 1)
	case r >= s.n:
		return r + 1
	}
	return r*s.stride%s.n + 1
}

// stride returns a number near n/φ that is coprime to n, so its multiples cover all residues
// modulo n.
func stride(n int) uint64 {
	s := uint64(float64(n)*0.6180339887) | 1
	for gcd(s, uint64(n)) != 1 {
		s += 2
	}
	return s
}

func gcd(a, b uint64) uint64 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// scatter62 scrambles a 62-bit integer and maps 0 to 0. Distinct inputs give distinct outputs,
// because each step (multiplication by an odd number, or xorshift) is invertible.
func scatter62(x uint64) uint64 {
	const mask = 1<<62 - 1
	x &= mask
	x = x * 0x9e3779b97f4a7c15 & mask
	x ^= x >> 31
	x = x * 0xbf58476d1ce4e5b9 & mask
	x ^= x >> 31
	return x
}
