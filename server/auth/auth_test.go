package auth

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand"
	"net"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/lianadb/liana/proto/clocktest"
)

func local() bool  { return true }
func remote() bool { return false }

// mustSetKeys installs keys as the next version of the key set.
func mustSetKeys(t testing.TB, a *Authenticator, keys ...Key) {
	t.Helper()
	text, err := Encode(keys)
	if err != nil {
		t.Fatal(err)
	}
	if err := a.UpdateKeys(a.keyring.Load().version+1, text); err != nil {
		t.Fatal(err)
	}
}

func TestAuthenticate(t *testing.T) {
	admin, secret := GenerateKey(Key{Name: "ops", Role: Admin})
	reader, other := GenerateKey(Key{Name: "feed", Role: Read})
	text, err := Encode([]Key{admin, reader})
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(text, []byte(secret)) || bytes.Contains(text, []byte(secret[strings.LastIndex(secret, "_")+1:])) {
		t.Errorf("encoded keys contain a secret: %s", text)
	}
	a := NewAuthenticator(false)
	mustSetKeys(t, a, admin, reader)
	for _, c := range []struct {
		secret string
		role   Role
		err    error
	}{
		{secret, Admin, nil}, {other, Read, nil},
		{"", None, ErrMissingKey}, {"x", None, ErrInvalidKey}, {"liana_", None, ErrInvalidKey},
		{"liana_" + admin.ID, None, ErrInvalidKey},
		{"liana_" + admin.ID + "_", None, ErrInvalidKey}, {secret[:len(secret)-1], None, ErrInvalidKey},
		{secret + "A", None, ErrInvalidKey},
		{"liana_" + admin.ID + other[len("liana_")+len(admin.ID):], None, ErrInvalidKey},
	} {
		got, err := a.Authenticate(c.secret, local)
		wrongRole := err == nil && got.Role() != c.role
		if !errors.Is(err, c.err) || wrongRole {
			t.Errorf("%q: %v, %v", c.secret, got, err)
		}
	}
}

func TestRedact(t *testing.T) {
	key, secret := GenerateKey(Key{Name: "ops", Role: Admin})
	for text, want := range map[string]string{
		"id=" + strconv.Quote(secret) + " role=1":         `id="liana_` + key.ID + `_…" role=1`,
		secret + "," + secret:                             "liana_" + key.ID + "_…,liana_" + key.ID + "_…",
		`unknown command "redis://app:p@a:s/s@h:1/0"`:     `unknown command "redis://app:…@h:1/0"`,
		"open https://127.0.0.1:7401/a for user:1, a@b.c": "open https://127.0.0.1:7401/a for user:1, a@b.c",
		"liana_up is not a metric":                        "liana_up is not a metric",
	} {
		if got := Redact(text); got != want {
			t.Errorf("%s: %s", text, got)
		}
	}
}

func TestAnonymousAccessIsLocalOnly(t *testing.T) {
	a := NewAuthenticator(false)
	if c, err := a.Authenticate("", local); err != nil || c.Role() != Admin {
		t.Errorf("%v, %v", c, err)
	}
	if _, err := a.Authenticate("", remote); !errors.Is(err, ErrNotLocal) {
		t.Errorf("remote client: got %v, want ErrNotLocal", err)
	}
	if _, err := NewAuthenticator(true).Authenticate("", remote); err != nil {
		t.Errorf("remote client in insecure mode: %v", err)
	}
	insecure := NewAuthenticator(true)
	key, _ := GenerateKey(Key{Name: "ops", Role: Admin})
	mustSetKeys(t, insecure, key)
	if _, err := insecure.Authenticate("", local); !errors.Is(err, ErrMissingKey) {
		t.Errorf("insecure mode with keys: got %v, want ErrMissingKey", err)
	}
}

func TestAdminSecret(t *testing.T) {
	const adminSecret = "0123456789abcdef0123456789abcdef"
	a := NewAuthenticator(true)
	a.SetAdminSecret(adminSecret)
	key, secret := GenerateKey(Key{Name: "feed", Role: Read})
	for range 2 {
		if c, err := a.Authenticate(adminSecret, remote); err != nil || c.Role() != Admin || c.CheckActive() != nil {
			t.Errorf("%v, %v", c, err)
		}
		if _, err := a.Authenticate("", local); !errors.Is(err, ErrMissingKey) {
			t.Errorf("no secret: got %v, want ErrMissingKey", err)
		}
		if _, err := a.Authenticate(adminSecret+"0", local); !errors.Is(err, ErrInvalidKey) {
			t.Errorf("wrong secret: got %v, want ErrInvalidKey", err)
		}
		mustSetKeys(t, a, key)
	}
	if c, err := a.Authenticate(secret, remote); err != nil || c.Role() != Read {
		t.Errorf("%v, %v", c, err)
	}
	mustSetKeys(t, a)
	if _, err := a.Authenticate("", local); !errors.Is(err, ErrMissingKey) {
		t.Errorf("no secret and no cluster keys: got %v, want ErrMissingKey", err)
	}
}

func TestInvalidKeySetRejectsEveryone(t *testing.T) {
	key, secret := GenerateKey(Key{Name: "ops", Role: Admin})
	good, err := Encode([]Key{key})
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{
		"{", string(good) + "{}", strings.Replace(string(good), `"role"`, `"newer":1,"role"`, 1),
		strings.Replace(string(good), "admin", "root", 1),
		strings.Replace(string(good), key.ID, "", 1),
		`{"keys":[` + strings.Repeat(string(mustJSON(key))+",", 1) + string(mustJSON(key)) + `]}`,
	} {
		a := NewAuthenticator(false)
		mustSetKeys(t, a, key)
		caller, err := a.Authenticate(secret, local)
		if err != nil {
			t.Fatal(err)
		}
		if err := a.UpdateKeys(9, []byte(text)); err == nil {
			t.Errorf("UpdateKeys(%s) succeeded, want an error", text)
		}
		if _, err := a.Authenticate(secret, local); err == nil || caller.CheckActive() == nil {
			t.Errorf("%s: the previous key is still accepted", text)
		}
		if _, err := a.Authenticate("", local); err == nil {
			t.Errorf("%s: an anonymous client is accepted", text)
		}
	}
}

func mustJSON(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic("bug: " + err.Error())
	}
	return b
}

// The encoded keys are stored in the catalog. If this test fails, nodes of different versions
// cannot read each other's keys. A new field requires a new feature level.
func TestEncodingIsStable(t *testing.T) {
	keys := []Key{
		{ID: "k7f3zq2m", Name: "ops", Role: Admin, Created: 1766000000, Hash: hash("liana_k7f3zq2m_A")},
		{
			ID: "a2", Name: "importer", Role: Write, Grants: []Grant{{1, "like"}, {1 << 63, "follow"}},
			Rate: 500, Created: 1766000001, Hash: hash("liana_a2_B"),
		},
	}
	got, err := Encode(keys)
	if err != nil {
		t.Fatal(err)
	}
	want, err := os.ReadFile("testdata/keys.json")
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != strings.TrimSpace(string(want)) {
		t.Errorf("%s\nwant %s", got, want)
	}
	decoded, err := Parse(want)
	if err != nil || fmt.Sprint(decoded) != fmt.Sprint(keys) {
		t.Errorf("%v, %v", decoded, err)
	}
}

// The test adds and revokes keys at random. Revoking a key must reject its existing caller
// immediately and must not affect other callers.
func TestRevocationAffectsExistingCallers(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	a := NewAuthenticator(false)
	secrets, callers := map[string]string{}, map[string]*Caller{}
	anonymous, err := a.Authenticate("", local)
	if err != nil {
		t.Fatal(err)
	}
	var keys []Key
	for range 300 {
		if len(keys) == 0 || rng.Intn(2) == 0 {
			k, secret := GenerateKey(Key{Name: "k", Role: Role(1 + rng.Intn(3))})
			keys, secrets[k.ID] = append(keys, k), secret
		} else {
			i := rng.Intn(len(keys))
			keys = append(keys[:i:i], keys[i+1:]...)
		}
		mustSetKeys(t, a, keys...)
		exists := map[string]bool{}
		for _, k := range keys {
			exists[k.ID] = true
		}
		for id, secret := range secrets {
			c, err := a.Authenticate(secret, local)
			if len(keys) == 0 {
				continue // anonymous access is allowed again
			}
			if (err == nil) != exists[id] {
				t.Fatalf("key %s (exists: %v): Authenticate returned %v", id, exists[id], err)
			}
			old := callers[id]
			if old != nil && exists[id] && old != c {
				t.Fatalf("the caller of key %s was replaced", id)
			}
			if old != nil && (old.CheckActive() == nil) != exists[id] {
				t.Fatalf("existing caller of key %s: CheckActive returned %v (key exists: %v)",
					id, old.CheckActive(), exists[id])
			}
			if callers[id] == nil {
				callers[id] = c
			}
		}
		if anonymous.CheckActive() == nil {
			t.Fatalf("anonymous caller with %d keys: CheckActive returned %v, want an error",
				len(keys), anonymous.CheckActive())
		}
	}
	if err := a.UpdateKeys(1, nil); err != nil || len(a.Keys()) != len(keys) {
		t.Error("an older key set replaced a newer one")
	}
}

// The fake clock keeps the rate limiter from refilling during the test.
func TestKeyRestrictions(t *testing.T) { clocktest.Run(t, testKeyRestrictions) }

func testKeyRestrictions(t *testing.T) {
	k, secret := GenerateKey(Key{Name: "importer", Role: Write, Grants: []Grant{{1, "like"}}, Rate: 5})
	a := NewAuthenticator(false)
	mustSetKeys(t, a, k)
	c, err := a.Authenticate(secret, remote)
	if err != nil {
		t.Fatal(err)
	}
	if c.CheckRole(Read) != nil || c.CheckRole(Write) != nil || !errors.Is(c.CheckRole(Admin), ErrForbidden) {
		t.Error("the role is not enforced")
	}
	same := func(identity uint64) string { return map[uint64]string{1: "like", 2: "follow"}[identity] }
	if c.CheckEdgeTypes([]string{"like", "like"}, same) != nil || !errors.Is(c.CheckEdgeTypes([]string{"like",
		"follow"}, same), ErrForbidden) || !errors.Is(c.CheckEdgeTypes(nil, same), ErrForbidden) {
		t.Error("the edge type restriction is not enforced")
	}
	rejected := 0
	for range 20 {
		if errors.Is(c.AdmitRequest(), ErrRateLimited) {
			rejected++
		}
	}
	if rejected != 15 { // The rate limiter allows a burst of 5 requests.
		t.Errorf("%d of 20 requests were rejected, want 15", rejected)
	}
}

func TestIsLocal(t *testing.T) {
	addr := func(s string) net.Addr { return &net.TCPAddr{IP: net.ParseIP(s), Port: 1} }
	for _, c := range []struct {
		remote, local string
		want          bool
	}{
		{"127.0.0.1", "127.0.0.1", true}, {"::1", "::1", true}, {"127.0.0.1", "", true},
		{"10.0.0.1", "10.0.0.1", true}, {"10.0.0.2", "10.0.0.1", false}, {"10.0.0.2", "", false},
		{"::ffff:10.0.0.1", "10.0.0.1", true},
	} {
		if got := IsLocal(addr(c.remote), addr(c.local)); got != c.want {
			t.Errorf("IsLocal(%s, %s) = %v", c.remote, c.local, got)
		}
	}
	if IsLocal(nil, nil) || IsLocal(addr("10.0.0.1"), nil) {
		t.Error("IsLocal is true for a missing address")
	}
}

func TestSecretFromHeader(t *testing.T) {
	for header, want := range map[string]string{
		"": "", "Bearer x": "x", "bearer  x ": "x", "Basic dXNlcjp4OnkK": "x:y\n", "Basic ?": "Basic ?",
		"x": "x", "Digest x": "Digest x",
	} {
		if got := SecretFromHeader(header); got != want {
			t.Errorf("%q: %q, want %q", header, got, want)
		}
	}
}

// Any key set that parses must survive a round trip.
func FuzzParse(f *testing.F) {
	k, _ := GenerateKey(Key{Name: "ops", Role: Admin})
	text, _ := Encode([]Key{k})
	f.Add(text)
	f.Add([]byte(`{"keys":[]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		keys, err := Parse(b)
		if err != nil {
			return
		}
		text, err := Encode(keys)
		if err != nil {
			t.Fatal(err)
		}
		if decoded, err := Parse(text); err != nil || fmt.Sprint(decoded) != fmt.Sprint(keys) {
			t.Fatalf("%v, %v", decoded, err)
		}
	})
}

func BenchmarkAuthenticate(b *testing.B) {
	a := NewAuthenticator(false)
	k, secret := GenerateKey(Key{Name: "ops", Role: Admin})
	mustSetKeys(b, a, k)
	b.ReportAllocs()
	for b.Loop() {
		c, err := a.Authenticate(secret, local)
		if err != nil || c.AdmitRequest() != nil {
			b.Fatal(err)
		}
	}
}
