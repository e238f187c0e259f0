package graph

import (
	"errors"
	"testing"

	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/kv/epoch"
)

func TestAdmitToken(t *testing.T) {
	const timeline = 7
	current, sibling, later := epoch.Epoch{Number: 1, ID: 1}, epoch.Epoch{Number: 1, ID: 2}, epoch.Epoch{Number: 2}
	text := func(t Timeline, e epoch.Epoch) string {
		return (&Token{Timeline: t, Epoch: e, Seen: []SlotPosition{{Slot: 1, Position: 1}}}).Encode()
	}

	for name, test := range map[string]struct {
		token string
		want  error
	}{
		"none":                {"", nil},
		"earlier":             {text(timeline, epoch.Epoch{}), nil},
		"current":             {text(timeline, current), nil},
		"later":               {text(timeline, later), ErrNotFresh},
		"later, and restored": {text(consistency.NextTimeline(timeline), later), ErrNotFresh},
		"other cluster":       {text(timeline+1, later), nil},
		"separate recovery":   {text(timeline, sibling), ErrOldTimeline},
		"joined with later":   {text(timeline, later) + "." + text(timeline, current), ErrNotFresh},
		"joined with sibling": {text(timeline, current) + "." + text(timeline, sibling), ErrOldTimeline},
	} {
		token, err := ParseToken(test.token)
		if err != nil {
			t.Fatal(err)
		}
		if got := AdmitToken(token, timeline, current); !errors.Is(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

// A token that follows a lost restore would otherwise wait forever for a timeline that the cluster never reaches.
func TestTokenOfALostRestoreRequiresNothing(t *testing.T) {
	const timeline = 7
	current := epoch.Epoch{Number: 1, ID: 1}
	lost := Token{
		Timeline:       consistency.NextTimeline(timeline),
		SchemaRevision: 3,
		Seen:           []SlotPosition{{Slot: 1, Position: 9}},
	}
	recent := Token{
		Timeline: timeline,
		Epoch:    current,
		Seen:     []SlotPosition{{Slot: 2, Position: 5}},
	}
	notReached := lost
	notReached.Epoch = current

	for name, test := range map[string]struct {
		token string
		want  Token
	}{
		"alone":           {lost.Encode(), Token{Timeline: timeline}},
		"joined first":    {lost.Encode() + "." + recent.Encode(), recent},
		"joined last":     {recent.Encode() + "." + lost.Encode(), recent},
		"a later restore": {notReached.Encode(), notReached},
	} {
		token, err := ParseToken(test.token)
		if err != nil {
			t.Fatal(err)
		}

		token.DropLost(timeline, current)
		if token.Encode() != test.want.Encode() {
			t.Errorf("%s: got %+v, want %+v", name, *token, test.want)
		}
	}
}

func TestGoldenTokenWithEpoch(t *testing.T) {
	token := Token{Timeline: 7, SchemaRevision: 3, Epoch: epoch.Epoch{Number: 2, ID: 0xab}}
	const want = "AgwAAAAAAAAABwAAAAMCAAAAAAAAAKsV1e83"
	if got := token.Encode(); got != want {
		t.Errorf("got %s, want %s; released formats must not change", got, want)
	}
}
