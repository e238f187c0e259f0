package graph

import (
	"errors"
	"testing"

	"github.com/lianadb/liana/kv/epoch"
)

func TestIssuerChecksClusterAndEpoch(t *testing.T) {
	const own, other = 7, 8
	current, sibling, later := epoch.Epoch{Number: 1, ID: 1}, epoch.Epoch{Number: 1, ID: 2}, epoch.Epoch{Number: 2}
	text := func(cluster ClusterTag, e epoch.Epoch) string {
		return (&Token{Cluster: cluster, Epoch: e, Seen: []SlotPosition{{Slot: 1, Position: 1}}}).Encode()
	}

	for name, test := range map[string]struct {
		token    string
		required bool
		want     error
	}{
		"none":                      {"", false, nil},
		"earlier":                   {text(own, epoch.Epoch{}), true, nil},
		"current":                   {text(own, current), true, nil},
		"later":                     {text(own, later), false, ErrNotFresh},
		"other cluster":             {text(other, later), false, nil},
		"separate recovery":         {text(own, sibling), false, ErrWrongCluster},
		"joined with later":         {text(own, later) + "." + text(own, current), false, ErrNotFresh},
		"joined with sibling":       {text(own, current) + "." + text(own, sibling), false, ErrWrongCluster},
		"joined with other cluster": {text(own, current) + "." + text(other, later), true, nil},
	} {
		token, err := Issuer{Cluster: own, Epoch: current}.Parse(test.token)
		if !errors.Is(err, test.want) || token.IsEmpty() == test.required {
			t.Errorf("%s: got %+v, %v; want error %v and a requirement: %t", name, token, err, test.want, test.required)
		}
	}
}

// A recovery may have lost the schema change that an earlier token requires.
func TestTokenOfEarlierEpochRequiresNoSchema(t *testing.T) {
	issuer := Issuer{Epoch: epoch.Epoch{Number: 1, ID: 1}}
	earlier := (&Token{SchemaVersion: 9}).Encode()
	later := (&Token{SchemaVersion: 2, Epoch: issuer.Epoch}).Encode()

	for text, want := range map[string]uint64{
		earlier:               0,
		later:                 2,
		earlier + "." + later: 2,
		later + "." + earlier: 2,
	} {
		token, err := issuer.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		if token.SchemaVersion != want {
			t.Errorf("%s requires version %d, want %d", text, token.SchemaVersion, want)
		}
	}
}

func TestGoldenTokenWithEpoch(t *testing.T) {
	token := Token{Cluster: 7, SchemaVersion: 3, Epoch: epoch.Epoch{Number: 2, ID: 0xab}}
	const want = "AgwAAAAAAAAABwAAAAMCAAAAAAAAAKsV1e83"
	if got := token.Encode(); got != want {
		t.Errorf("got %s, want %s; released formats must not change", got, want)
	}
}
