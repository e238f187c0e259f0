package backup

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/lianadb/liana/kv"
)

func TestScannerMatchesModel(t *testing.T) {
	ctx := t.Context()
	repo, err := OpenDir(t.TempDir(), Create)
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()

	// The shard has the even keys, in more blocks than a Scanner keeps, and in several index blocks.
	const blocks, rowsPerBlock, blocksPerIndex = cachedBlocks + 16, 3, 10
	keyOf := func(i int) []byte { return fmt.Appendf(nil, "%04d", i) }
	var shard Shard
	w := repo.NewShardWriter(&shard)
	for block := range blocks {
		var b Builder
		for row := range rowsPerBlock {
			b.Add(keyOf(2*(block*rowsPerBlock+row)), nil)
		}

		entry := Block{Digest: DigestOf(b.Content), Rows: b.Rows, Bytes: len(b.Content), LastKey: b.LastKey}
		err := w.Add(ctx, entry, b.Content)
		if err == nil && (block+1)%blocksPerIndex == 0 {
			err = w.Flush(ctx)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	const end = 2 * blocks * rowsPerBlock
	rng := rand.New(rand.NewPCG(1, 1))
	scanner := repo.NewScanner()
	for _, lower := range rng.Perm(end + 5) {
		upper := lower + rng.IntN(20)
		var got, want []string
		for i := lower + lower%2; i < min(upper, end); i += 2 {
			want = append(want, string(keyOf(i)))
		}

		err := scanner.Scan(ctx, &shard, kv.Span{Lower: keyOf(lower), Upper: keyOf(upper)}, func(key, _ []byte) error {
			got = append(got, string(key))
			return nil
		})
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("scan of [%d, %d) = %v, %v; want %v", lower, upper, got, err, want)
		}
	}
}
