package archiver

import (
	"errors"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/server/auth"
)

func TestOutdatedWriterChangesNoKeys(t *testing.T) {
	w := &world{t: t, files: map[string][]byte{}}
	repo, err := backup.NewRepository(w, "memory")
	w.must(err)

	save := func(s auth.KeySet) error {
		encoded, err := s.Encode()
		w.must(err)
		return SaveKeys(t.Context(), repo, "a", epoch.Epoch{}, encoded)
	}
	wantOnly := func(want auth.Key) {
		t.Helper()
		got, err := LoadKeys(t.Context(), repo, "a")
		if err != nil || !reflect.DeepEqual(got.Keys, []auth.Key{want}) {
			t.Fatalf("got the keys %v, %v; want only %v", got.Keys, err, want)
		}
	}

	var keys [4]auth.Key
	for i := range keys {
		keys[i], _ = auth.GenerateKey(auth.Key{Name: fmt.Sprint(i), Role: auth.Admin})
	}
	old := auth.KeySet{Keys: keys[:1]}
	rotated := auth.KeySet{Keys: keys[1:2], Revoked: []string{keys[0].ID}}
	for _, s := range []auth.KeySet{{}, old, rotated, old, {}} {
		w.must(save(s))
	}
	wantOnly(keys[1])

	clear(w.files["keys/a"])
	w.must(save(rotated))
	wantOnly(keys[1])

	// The cluster no longer remembers that it has revoked the stored key.
	later := auth.KeySet{Keys: keys[2:3]}
	for i := range auth.MaxKeys {
		later.Revoked = append(later.Revoked, fmt.Sprint(i))
	}
	w.must(save(later))
	wantOnly(keys[2])

	recovered := &backup.Manifest{Name: backup.NameAt(time.Now()), ClusterID: "a", Epoch: epoch.Epoch{Number: 1, ID: 1}}
	w.must(repo.Commit(t.Context(), recovered))
	if err := save(auth.KeySet{Keys: keys[3:]}); !errors.Is(err, backup.ErrSuperseded) {
		t.Errorf("saving the keys of an earlier epoch returned %v", err)
	}
	wantOnly(keys[2])
}
