package server

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

// The policies are repeated here so that an accidental edit of a .proto file cannot widen access.
func TestMethodTable(t *testing.T) {
	want := methodTable{}
	audited := strings.Fields(`Graph/DeleteVertex Graph/HideVertex Graph/UnhideVertex Graph/ClearEdges
		Cluster/InitCluster Admin/PutSchema Auth/CreateKey Auth/RevokeKey Sink/ResumeSink
		Cluster/RemoveNode Cluster/SetReplication Cluster/SwitchRegion Cluster/PromoteRegion Cluster/ResetClock
		Uploads/BeginRestore Uploads/CommitUpload Uploads/AbortUpload Backup/RepeatDeletions`)
	toolServices := []string{"Activity", "Backup", "Uploads"}
	type access struct {
		role  auth.Role
		class pb.MethodPolicy_RequestClass
	}
	for policy, methods := range map[access]string{
		{auth.Read, pb.MethodPolicy_QUERY}: `Graph/GetEdge Graph/HasEdge Graph/HasEdges Graph/ListEdges
			Graph/CountEdges Graph/BatchCountEdges Graph/Traverse Graph/CombineLists
			Graph/IntersectMany Graph/GetVertices Graph/GetRanking Graph/GetTotals Counters/Get Counters/BatchGet`,
		{auth.Read, pb.MethodPolicy_OTHER}: `Graph/GetVertexJob Graph/ListJobs Changes/Watch Multiplexer/Multiplex
			Admin/GetSchema Admin/GetStatus Cluster/GetCluster Cache/GetCacheStats Cache/ListHotKeys
			Activity/GetActivity Activity/ListHotVertices Activity/ListFinishedJobs Activity/ListLongest
			Activity/GetListShape Backup/GetDeletions`,
		{auth.Write, pb.MethodPolicy_MUTATION}: `Graph/AddEdge Graph/DeleteEdge Graph/UpdateEdge Graph/ToggleEdge
			Counters/IncrBy Counters/Set Counters/Delete Graph/MutateEdges Counters/BatchIncrBy`,
		{auth.Write, pb.MethodPolicy_OTHER}: `Graph/DeleteVertex Graph/HideVertex Graph/UnhideVertex
			Graph/ClearEdges`,
		{auth.Backup, pb.MethodPolicy_OTHER}: `Backup/BeginBackup Backup/ReadBackup Backup/RenewBackupLease
			Backup/RecordBackup Backup/ReadChangeLogs`,
		{auth.Admin, pb.MethodPolicy_OTHER}: `Admin/PutSchema Admin/Check Admin/ExportEdges Admin/ExportCounters
			Admin/ExportVertices Admin/ListHiddenVertices Cluster/InitCluster
			Auth/CreateKey Auth/ListKeys Auth/RevokeKey Cache/WarmCache Cache/DropCached Sink/GetSinkStatus Sink/ResumeSink
			Cluster/DrainNode Cluster/ActivateNode Cluster/RemoveNode Cluster/Rebalance Cluster/PromoteRegion
			Cluster/SplitShard Cluster/SetReplication Cluster/SwitchRegion Cluster/ResetClock Activity/GetDiagnostics
			Backup/DecodeChanges Backup/RepeatDeletions Uploads/BeginRestore Uploads/BeginLoad Uploads/InternLoadIds
			Uploads/StageUpload Uploads/CommitUpload Uploads/AbortUpload Uploads/GetUpload`,
	} {
		for method := range strings.FieldsSeq(methods) {
			prefix := "/liana.v1."
			if service, _, _ := strings.Cut(method, "/"); slices.Contains(toolServices, service) {
				prefix = "/liana.tools.v1."
			}
			want[prefix+method] = methodPolicy{policy.role, policy.class, slices.Contains(audited, method), nil}
		}
	}
	r := newTestEnv(t, nil)
	table := r.interceptor.methods
	for method, policy := range want { // The type of the request is not part of the policy option.
		policy.request = table[method].request
		want[method] = policy
	}
	if len(table) != len(want) {
		t.Errorf("the table has %d methods, want %d", len(table), len(want))
	}
	for service, info := range r.grpc.GetServiceInfo() {
		for _, m := range info.Methods {
			method := "/" + service + "/" + m.Name
			if got, ok := table[method]; ok != isLianaMethod(method) || got != want[method] {
				t.Errorf("policy of %s = %v, want %v", method, got, want[method])
			}
			delete(want, method)
		}
	}
	for method := range want {
		t.Errorf("%s is not served", method)
	}
	if got := table.requiredRole("/liana.v1.Graph/Unknown"); got != auth.Admin {
		t.Errorf("an unknown method requires role %v, want admin", got)
	}
}

func TestIncompleteMethodPolicyIsRejected(t *testing.T) {
	for name, policy := range map[string]*pb.MethodPolicy{
		"no option": nil,
		"no role":   {RequestClass: pb.MethodPolicy_OTHER},
		"no class":  {Role: pb.MethodPolicy_ADMIN},
	} {
		t.Run(name, func(t *testing.T) {
			source := protodesc.ToFileDescriptorProto(pb.File_liana_v1_auth_proto)
			method := source.Service[0].Method[0]
			method.Options = nil
			if policy != nil {
				method.Options = &descriptorpb.MethodOptions{}
				proto.SetExtension(method.Options, pb.E_Policy, policy)
			}
			file, err := protodesc.NewFile(source, protoregistry.GlobalFiles)
			if err != nil {
				t.Fatal(err)
			}
			var files protoregistry.Files
			if err := files.RegisterFile(file); err != nil {
				t.Fatal(err)
			}
			if _, err := loadMethodTable(&files); err == nil || !strings.Contains(err.Error(), method.GetName()) {
				t.Errorf("got %v, want an error that names %s", err, method.GetName())
			}
		})
	}
}

func newTestInterceptor(t testing.TB, cfg Config, metrics *callMetrics) *interceptor {
	t.Helper()
	c, err := newInterceptor(cfg, slog.New(slog.DiscardHandler), metrics)
	if err != nil {
		t.Fatal(err)
	}
	return c
}
