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
)

func local() bool  { return true }
func remote() bool { return false }

// mustAdopt gives g keys as the next version.
func mustAdopt(t testing.TB, g *Authenticator, keys ...Key) {
	t.Helper()
	text, err := Encode(keys)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.UpdateKeys(g.ring.Load().version+1, text); err != nil {
		t.Fatal(err)
	}
}

func TestAKeyIsKnownByItsSecretOnly(t *testing.T) {
	admin, secret := GenerateKey(Key{Name: "ops", Role: Admin})
	reader, other := GenerateKey(Key{Name: "feed", Role: Read})
	text, err := Encode([]Key{admin, reader})
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(text, []byte(secret)) || bytes.Contains(text, []byte(secret[strings.LastIndex(secret, "_")+1:])) {
		t.Errorf("the catalog's text holds a secret: %s", text)
	}
	g := NewAuthenticator(false)
	mustAdopt(t, g, admin, reader)
	for _, c := range []struct {
		secret string
		role   Role
		err    error
	}{
		{secret, Admin, nil}, {other, Read, nil},
		{"", None, ErrMissingKey}, {"x", None, ErrInvalidKey}, {"liana_", None, ErrInvalidKey}, {"liana_" + admin.ID, None, ErrInvalidKey},
		{"liana_" + admin.ID + "_", None, ErrInvalidKey}, {secret[:len(secret)-1], None, ErrInvalidKey}, {secret + "A", None, ErrInvalidKey},
		{"liana_" + admin.ID + other[len("liana_")+len(admin.ID):], None, ErrInvalidKey},
	} {
		got, err := g.Authenticate(c.secret, local)
		if !errors.Is(err, c.err) || err == nil && got.Role() != c.role {
			t.Errorf("%q: %v, %v", c.secret, got, err)
		}
	}
}

func TestSecretsAreTakenOutOfTexts(t *testing.T) {
	key, secret := GenerateKey(Key{Name: "ops", Role: Admin})
	for text, want := range map[string]string{
		"id=" + strconv.Quote(secret) + " role=1":         `id="liana_` + key.ID + `_…" role=1`,
		secret + "," + secret:                             "liana_" + key.ID + "_…,liana_" + key.ID + "_…",
		`unknown command "redis://app:p@a:s/s@h:1/0"`:     `unknown command "redis://app:…@h:1/0"`,
		"open https://127.0.0.1:7401/a for user:1, a@b.c": "open https://127.0.0.1:7401/a for user:1, a@b.c",
		"liana_up is no metric":                           "liana_up is no metric",
	} {
		if got := Redact(text); got != want {
			t.Errorf("%s: %s", text, got)
		}
	}
}

func TestWithoutKeysTheOwnMachineIsLetIn(t *testing.T) {
	g := NewAuthenticator(false)
	if c, err := g.Authenticate("", local); err != nil || c.Role() != Admin {
		t.Errorf("%v, %v", c, err)
	}
	if _, err := g.Authenticate("", remote); !errors.Is(err, ErrNotLocal) {
		t.Errorf("from elsewhere: %v", err)
	}
	if _, err := NewAuthenticator(true).Authenticate("", remote); err != nil {
		t.Errorf("from elsewhere, insecure: %v", err)
	}
	insecure := NewAuthenticator(true)
	key, _ := GenerateKey(Key{Name: "ops", Role: Admin})
	mustAdopt(t, insecure, key)
	if _, err := insecure.Authenticate("", local); !errors.Is(err, ErrMissingKey) {
		t.Errorf("insecure, and with keys: %v", err)
	}
}

func TestASecretOfTheNodeIsAnAdmins(t *testing.T) {
	const own = "0123456789abcdef0123456789abcdef"
	g := NewAuthenticator(true)
	g.SetAdminSecret(own)
	key, secret := GenerateKey(Key{Name: "feed", Role: Read})
	for range 2 {
		if c, err := g.Authenticate(own, remote); err != nil || c.Role() != Admin || c.CheckActive() != nil {
			t.Errorf("%v, %v", c, err)
		}
		if _, err := g.Authenticate("", local); !errors.Is(err, ErrMissingKey) {
			t.Errorf("without a key: %v", err)
		}
		if _, err := g.Authenticate(own+"0", local); !errors.Is(err, ErrInvalidKey) {
			t.Errorf("with another secret: %v", err)
		}
		mustAdopt(t, g, key)
	}
	if c, err := g.Authenticate(secret, remote); err != nil || c.Role() != Read {
		t.Errorf("%v, %v", c, err)
	}
	mustAdopt(t, g)
	if _, err := g.Authenticate("", local); !errors.Is(err, ErrMissingKey) {
		t.Errorf("without a key, and none in the cluster: %v", err)
	}
}

func TestTextsThatCannotBeReadLetNobodyIn(t *testing.T) {
	key, secret := GenerateKey(Key{Name: "ops", Role: Admin})
	good, err := Encode([]Key{key})
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{
		"{", string(good) + "{}", strings.Replace(string(good), `"role"`, `"newer":1,"role"`, 1), strings.Replace(string(good), "admin", "root", 1),
		strings.Replace(string(good), key.ID, "", 1), `{"keys":[` + strings.Repeat(string(mustJSON(key))+",", 1) + string(mustJSON(key)) + `]}`,
	} {
		g := NewAuthenticator(false)
		mustAdopt(t, g, key)
		caller, err := g.Authenticate(secret, local)
		if err != nil {
			t.Fatal(err)
		}
		if err := g.UpdateKeys(9, []byte(text)); err == nil {
			t.Errorf("%s is taken", text)
		}
		if _, err := g.Authenticate(secret, local); err == nil || caller.CheckActive() == nil {
			t.Errorf("%s: somebody is let in", text)
		}
		if _, err := g.Authenticate("", local); err == nil {
			t.Errorf("%s: anybody is let in", text)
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

// The text of keys lies in catalogs. If this test fails, nodes cannot read what others
// wrote: a new part needs a feature level of the catalog.
func TestTheTextOfKeysIsFrozen(t *testing.T) {
	keys := []Key{
		{ID: "k7f3zq2m", Name: "ops", Role: Admin, Created: 1766000000, Hash: hash("liana_k7f3zq2m_A")},
		{ID: "a2", Name: "importer", Role: Write, Types: []string{"like", "follow"}, Rate: 500, Created: 1766000001, Hash: hash("liana_a2_B")},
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
	back, err := Parse(want)
	if err != nil || fmt.Sprint(back) != fmt.Sprint(keys) {
		t.Errorf("%v, %v", back, err)
	}
}

// Keys come and go in any order; a caller that was let in is refused from the moment on at
// which its key is gone, and the others are not disturbed.
func TestCallersFollowTheirKeys(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	g := NewAuthenticator(false)
	secrets, callers := map[string]string{}, map[string]*Caller{}
	anyone, err := g.Authenticate("", local)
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
		mustAdopt(t, g, keys...)
		there := map[string]bool{}
		for _, k := range keys {
			there[k.ID] = true
		}
		for id, secret := range secrets {
			c, err := g.Authenticate(secret, local)
			if len(keys) == 0 {
				continue // anyone again
			}
			if (err == nil) != there[id] {
				t.Fatalf("key %s is there: %v; %v", id, there[id], err)
			}
			if old := callers[id]; old != nil && (old.CheckActive() == nil) != there[id] || there[id] && old != nil && old != c {
				t.Fatalf("a caller with key %s: %v; it is there: %v", id, old.CheckActive(), there[id])
			}
			if callers[id] == nil {
				callers[id] = c
			}
		}
		if anyone.CheckActive() == nil {
			t.Fatalf("%d keys, and who came without one: %v", len(keys), anyone.CheckActive())
		}
	}
	if err := g.UpdateKeys(1, nil); err != nil || len(g.Keys()) != len(keys) {
		t.Error("an older text was adopted")
	}
}

func TestLimitsOfAKey(t *testing.T) {
	k, secret := GenerateKey(Key{Name: "importer", Role: Write, Types: []string{"like"}, Rate: 5})
	g := NewAuthenticator(false)
	mustAdopt(t, g, k)
	c, err := g.Authenticate(secret, remote)
	if err != nil {
		t.Fatal(err)
	}
	if c.CheckRole(Read) != nil || c.CheckRole(Write) != nil || !errors.Is(c.CheckRole(Admin), ErrForbidden) {
		t.Error("the role is not kept")
	}
	if c.CheckEdgeTypes([]string{"like", "like"}) != nil || !errors.Is(c.CheckEdgeTypes([]string{"like", "follow"}), ErrForbidden) || !errors.Is(c.CheckEdgeTypes(nil), ErrForbidden) {
		t.Error("the edge types are not kept")
	}
	refused := 0
	for range 20 {
		if errors.Is(c.AdmitRequest(), ErrRateLimited) {
			refused++
		}
	}
	if refused < 10 || refused > 15 { // 5 at once, and what comes in the time of the loop
		t.Errorf("%d of 20 calls at once were refused", refused)
	}
}

func TestWhoIsLocal(t *testing.T) {
	addr := func(s string) net.Addr { return &net.TCPAddr{IP: net.ParseIP(s), Port: 1} }
	for _, c := range []struct {
		far, near string
		want      bool
	}{
		{"127.0.0.1", "127.0.0.1", true}, {"::1", "::1", true}, {"127.0.0.1", "", true},
		{"10.0.0.1", "10.0.0.1", true}, {"10.0.0.2", "10.0.0.1", false}, {"10.0.0.2", "", false}, {"::ffff:10.0.0.1", "10.0.0.1", true},
	} {
		if got := IsLocal(addr(c.far), addr(c.near)); got != c.want {
			t.Errorf("%s to %s: %v", c.far, c.near, got)
		}
	}
	if IsLocal(nil, nil) || IsLocal(addr("10.0.0.1"), nil) {
		t.Error("nobody is local")
	}
}

func TestTheSecretOfAHeader(t *testing.T) {
	for header, want := range map[string]string{
		"": "", "Bearer x": "x", "bearer  x ": "x", "Basic dXNlcjp4OnkK": "x:y\n", "Basic ?": "Basic ?", "x": "x", "Digest x": "Digest x",
	} {
		if got := SecretFromHeader(header); got != want {
			t.Errorf("%q: %q, want %q", header, got, want)
		}
	}
}

// What is taken is taken again as it was written.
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
		if again, err := Parse(text); err != nil || fmt.Sprint(again) != fmt.Sprint(keys) {
			t.Fatalf("%v, %v", again, err)
		}
	})
}

func BenchmarkIdentify(b *testing.B) {
	g := NewAuthenticator(false)
	k, secret := GenerateKey(Key{Name: "ops", Role: Admin})
	mustAdopt(b, g, k)
	b.ReportAllocs()
	for b.Loop() {
		c, err := g.Authenticate(secret, local)
		if err != nil || c.AdmitRequest() != nil {
			b.Fatal(err)
		}
	}
}
