package client

import (
	"encoding/csv"
	"fmt"
	"os"
	"testing"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestSlotsMatchTheVectors(t *testing.T) {
	file, err := os.Open("../../testdata/slots.tsv")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	reader := csv.NewReader(file)
	reader.Comma, reader.Comment = '\t', '#'
	rows, err := reader.ReadAll()
	if err != nil || len(rows) == 0 {
		t.Fatalf("got %d vectors and the error %v", len(rows), err)
	}

	for _, row := range rows {
		hash := slotHash{seed: pb.IntID(row[2]), stringIDs: row[1] == "string"}
		if got := hash.slot(row[3]); fmt.Sprint(got) != row[4] {
			t.Errorf("%v: got slot %d", row, got)
		}
	}
}

func TestIncrementsFollowTheHintOfTheirSlot(t *testing.T) {
	increment := func(vertexType, id string) *pb.IncrByRequest {
		counter := &pb.CounterRef{Vertex: &pb.Vertex{Type: vertexType, Id: id}}
		return &pb.IncrByRequest{Increment: &pb.Increment{Counter: counter}}
	}

	for _, hash := range []slotHash{{seed: 7}, {seed: 7, stringIDs: true}} {
		var table routeTable
		table.routes.Store(new([]route))
		hint := &pb.WriteHint{LastSlot: lastSlot / 2, Seed: hash.seed, StringIds: hash.stringIDs}
		table.update(increment("note", "1"), route{}, "a", hint)

		for i := range uint64(50) {
			id := pb.FormatID(i)
			if got := table.find(increment("note", id)).node == "a"; got != (hash.slot(id) <= hint.LastSlot) {
				t.Errorf("%+v: note %s follows the hint: %t", hash, id, got)
			}
			edge := &pb.DeleteEdgeRequest{Type: "note", Src: &pb.Vertex{Id: id}}
			if table.find(increment("user", id)).node != "" || table.find(edge).node != "" {
				t.Errorf("%+v: another kind of write uses the hash of notes", hash)
			}
		}
	}
}
