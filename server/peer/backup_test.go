package peer

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// olderBackupClient removes the fields of an export that the released server does not know.
type olderBackupClient struct{ peerv1.BackupClient }

func (c olderBackupClient) ReadExport(
	ctx context.Context, req *peerv1.ReadExportRequest, opts ...grpc.CallOption,
) (*peerv1.ReadExportResponse, error) {
	req.WithHiddenEdges = false
	return c.BackupClient.ReadExport(ctx, req, opts...)
}

// exportingNode has nothing to export.
type exportingNode struct{ Local }

func (exportingNode) ReadExport(
	context.Context, snapshot.ID, snapshot.ExportQuery, snapshot.ExportCursor,
) (snapshot.ExportPage, error) {
	return snapshot.ExportPage{Done: true}, nil
}

func TestOlderNodeCannotOmitHiddenEdges(t *testing.T) {
	_, client := serve(t, exportingNode{}, nil)
	client.backup = olderBackupClient{client.backup}

	read := func(q snapshot.ExportQuery) error {
		_, err := client.ReadExport(t.Context(), snapshot.ID{}, q, snapshot.ExportCursor{})
		return err
	}
	if err := read(snapshot.ExportQuery{}); err != nil {
		t.Errorf("without hidden edges: %v", err)
	}
	if err := read(snapshot.ExportQuery{WithHiddenEdges: true}); !errors.Is(err, graph.ErrInvalid) {
		t.Errorf("with hidden edges: got %v, want an error about the older node", err)
	}
}
