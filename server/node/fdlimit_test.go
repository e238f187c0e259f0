package node

import "testing"

func TestFileBudgetKeepsLargeStoresOpen(t *testing.T) {
	for _, want := range []fileBudget{
		{total: 1024, tables: 512, connections: 384},
		{total: 65536, tables: 32768, connections: 29696},
		{total: 1 << 20, tables: 131072, connections: 914432},
	} {
		if got := newFileBudget(want.total); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
