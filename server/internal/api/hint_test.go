package api

import (
	"encoding/csv"
	"fmt"
	"os"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// The clients test their hash functions with the same vectors.
func TestSlotsMatchTheVectorsOfClients(t *testing.T) {
	file, err := os.Open("../../../clients/testdata/slots.tsv")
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

	dict := dictionary.New(dictionary.Config{}, nil, nil)
	for _, row := range rows {
		vertexType, stringIDs, id := graph.VertexType(pb.IntID(row[0])), row[1] == "string", row[3]
		slot := graph.SlotOf(graph.Vertex{Type: vertexType, ID: pb.IntID(id)})
		if stringIDs {
			slot = dict.StringID(vertexType, id).Slot()
		}
		if seed := slotSeed(vertexType, stringIDs); fmt.Sprint(seed) != row[2] || fmt.Sprint(slot) != row[4] {
			t.Errorf("%v: got seed %d and slot %d", row, seed, slot)
		}
	}
}
