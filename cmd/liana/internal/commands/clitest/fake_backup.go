package clitest

import (
	"google.golang.org/grpc"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

// emptyChangeLogs is the Backup service of a Fake, which logs no changes.
type emptyChangeLogs struct {
	toolsv1.UnimplementedBackupServer
}

func (emptyChangeLogs) ReadChangeLogs(
	_ *toolsv1.ReadChangeLogsRequest, stream grpc.ServerStreamingServer[toolsv1.ReadChangeLogsResponse],
) error {
	return stream.Send(new(toolsv1.ReadChangeLogsResponse))
}
