package cluster

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/catalog"
)

// A node must not enforce keys that it would forget in a crash.
func TestAppliedKeysAreSaved(t *testing.T) {
	key, _ := auth.GenerateKey(auth.Key{Name: "ops", Role: auth.Admin})
	keys, err := auth.Encode([]auth.Key{key})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "MAP")
	k := &keyManager{
		file: catalog.NewFile(path), auth: auth.NewAuthenticator(false), log: slog.New(slog.DiscardHandler),
	}
	k.applyKeys(&catalog.Map{Version: 5, KeysVersion: 5, Keys: keys})
	saved, err := os.ReadFile(path)
	if err != nil || !bytes.Contains(saved, keys) || k.auth.AllowsAnonymous() {
		t.Fatalf("the keys were not saved and enforced: %v", err)
	}

	// Other changes to the map are saved in the background.
	k.applyKeys(&catalog.Map{Version: 6, KeysVersion: 5, Keys: keys})
	if again, err := os.ReadFile(path); err != nil || !bytes.Equal(again, saved) {
		t.Errorf("the map was saved although its keys are unchanged: %v", err)
	}
}
