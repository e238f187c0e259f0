package peer

import (
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
)

// Forwarding must not make a call younger, because the leader could then apply it a second time.
func TestForwardedWriteKeepsItsIDAndAge(t *testing.T) {
	want := graph.WriterCall(1, 2, 3, 60_000)
	want.Ordinal = 4
	for _, got := range []graph.WriteID{
		mutationFromProto(mutationToProto(graph.Mutation{ID: want})).ID,
		counterEditFromProto(counterEditToProto(graph.CounterEdit{ID: want})).ID,
	} {
		age := got.Age(time.Now())
		got.Start = want.Start
		if got != want || age < time.Minute || age > 2*time.Minute {
			t.Errorf("got %+v with age %v, want %+v with an age of a minute", got, age, want)
		}
	}
}
