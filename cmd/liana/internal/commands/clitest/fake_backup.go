package clitest

import (
	"context"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

// noDeletions is the Backup service of a Fake, which remembers no deletions.
type noDeletions struct {
	toolsv1.UnimplementedBackupServer
}

func (noDeletions) GetDeletions(
	_ context.Context, req *toolsv1.GetDeletionsRequest,
) (*toolsv1.GetDeletionsResponse, error) {
	return &toolsv1.GetDeletionsResponse{Times: make([]int64, len(req.GetVertices().GetIds()))}, nil
}
