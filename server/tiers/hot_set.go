package tiers

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/kv/wait"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

const hotSetSaveInterval = 10 * time.Second

// HotSetFile saves a gateway's most frequently read cache keys (its hot set) across restarts. The
// file holds an encoded peerv1.HotKeysResponse. It contains no cached values, so a lost or outdated
// file cannot cause a wrong read. It is therefore not synced.
type HotSetFile struct {
	Path string
	Keys *cache.TopK

	saved []byte
}

// Load adds the keys in the file, if it exists, to f.Keys.
func (f *HotSetFile) Load() error {
	b, err := os.ReadFile(f.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var stored peerv1.HotKeysResponse
	if err := proto.Unmarshal(b, &stored); err != nil {
		return fmt.Errorf("decode %s: %w", f.Path, err)
	}
	for _, k := range stored.GetKeys() {
		f.Keys.AddToHotSet(cache.HotKey{Key: keyFromProto(k), Count: k.GetAccesses()})
	}
	return nil
}

// Run saves the hot set periodically and a final time when ctx ends. It passes errors to report.
func (f *HotSetFile) Run(ctx context.Context, report func(error)) {
	for done := false; !done; {
		done = wait.Sleep(ctx, hotSetSaveInterval) != nil
		if err := f.save(); err != nil {
			report(err)
		}
	}
}

func (f *HotSetFile) save() error {
	b, err := proto.Marshal(hotKeysToProto(f.Keys.HotSet(math.MaxInt)))
	if err != nil {
		return err
	}
	if bytes.Equal(b, f.saved) {
		return nil
	}

	if err := os.WriteFile(f.Path+".tmp", b, 0o600); err != nil {
		return err
	}
	if err := os.Rename(f.Path+".tmp", f.Path); err != nil {
		return err
	}

	f.saved = b
	return nil
}
