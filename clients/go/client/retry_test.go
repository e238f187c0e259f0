package client_test

import (
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/lianadb/liana/clients/go/client"
	_ "github.com/lianadb/liana/proto/liana/tools/v1" // registers its methods for allMethods
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// allMethods returns the methods of the API.
func allMethods() (methods []protoreflect.MethodDescriptor) {
	addFile := func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				methods = append(methods, service.Methods().Get(j))
			}
		}
		return true
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("liana.v1", addFile)
	protoregistry.GlobalFiles.RangeFilesByPackage("liana.tools.v1", addFile)
	return methods
}

func roleOf(m protoreflect.MethodDescriptor) pb.MethodPolicy_Role {
	return proto.GetExtension(m.Options(), pb.E_Policy).(*pb.MethodPolicy).GetRole()
}

func newRequest(m protoreflect.MethodDescriptor) proto.Message {
	return must(protoregistry.GlobalTypes.FindMessageByName(m.Input().FullName())).New().Interface()
}

type withWriter interface{ GetWriter() *pb.WriterCall }

// The clients for Java, Python and TypeScript retry every write of the application API.
func TestEveryWriteHasAWriter(t *testing.T) {
	for _, m := range allMethods() {
		_, hasWriter := newRequest(m).(withWriter)
		hasVersion := m.Input().Fields().ByName("if_version") != nil // It also stops a delayed attempt.
		if !hasWriter && !hasVersion && roleOf(m) == pb.MethodPolicy_WRITE {
			t.Errorf("%s has no writer field, so a delayed attempt would be applied after its retry", m.FullName())
		}
	}
}

func TestOnlySafeCallsAreRetriedAfterAnUnknownOutcome(t *testing.T) {
	// A method belongs here only if an attempt does no harm even when it arrives after any number of other calls.
	safeWithoutWriter := map[protoreflect.Name]string{
		"ListKeys":         "It only reads.",
		"GetUpload":        "It only reads.",
		"ReadBackup":       "It only reads.",
		"DecodeChanges":    "It only reads.",
		"RenewBackupLease": "It extends the lease of one backup.",
		"InternLoadIds":    "A string ID keeps its integer forever.",
		"StageUpload":      "It names the upload and the part.",
		"CommitUpload":     "It names the upload, which is decided only once.",
		"AbortUpload":      "It names the upload, which is decided only once.",
	}

	var mu sync.Mutex
	var attempts [][]byte
	n := serve(t, func(req *emptypb.Empty, _ grpc.ServerStream) error {
		mu.Lock()
		defer mu.Unlock()
		attempts = append(attempts, must(proto.Marshal(req)))
		return scripted("LF"[min(len(attempts), 2)-1])
	})
	conn := must(client.Dial(client.Config{Addrs: []string{n.addr}, DisableMultiplexing: true}))
	defer conn.Close()

	for _, m := range allMethods() {
		if roleOf(m) == pb.MethodPolicy_READ || m.IsStreamingClient() || m.IsStreamingServer() {
			continue
		}

		reply := must(protoregistry.GlobalTypes.FindMessageByName(m.Output().FullName())).New().Interface()
		req := newRequest(m)
		switch req := req.(type) { // An empty batch has nothing to retry.
		case *pb.MutateEdgesRequest:
			req.Mutations = []*pb.Mutation{{}}
		case *pb.BatchIncrByRequest:
			req.Increments = []*pb.Increment{{}}
		}
		_ = conn.Invoke(t.Context(), "/"+string(m.Parent().FullName())+"/"+string(m.Name()), req, reply)

		mu.Lock()
		sent := attempts
		attempts = nil
		mu.Unlock()

		if _, ok := req.(withWriter); ok {
			checkSameWriterCall(t, m, sent)
		} else if len(sent) != 1 && safeWithoutWriter[m.Name()] == "" {
			t.Errorf("%s has no writer field, but was sent %d times", m.FullName(), len(sent))
		}
	}
}

// checkSameWriterCall requires two attempts that have the same writer and sequence number.
func checkSameWriterCall(t *testing.T, m protoreflect.MethodDescriptor, attempts [][]byte) {
	t.Helper()
	var calls []*pb.WriterCall
	for _, encoded := range attempts {
		req := newRequest(m)
		if err := proto.Unmarshal(encoded, req); err != nil {
			t.Fatal(err)
		}
		if call := req.(withWriter).GetWriter(); call != nil {
			call.AgeMillis = 0
			calls = append(calls, call)
		}
	}

	if len(calls) != 2 || !proto.Equal(calls[0], calls[1]) {
		t.Errorf("%s: %d attempts had the writers %v, want two with the same", m.FullName(), len(attempts), calls)
	}
}
