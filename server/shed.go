package server

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/graph/protocodec"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Admission decides which writes the backend accepts under overload. router.Router implements it.
type Admission interface {
	// AdmissionStats returns the admission statistics of small writes and of batches.
	AdmissionStats() (small, batch admission.Stats)
	// Shed returns admission.ErrOverloaded if a write with the given number of items must be
	// rejected without queuing.
	Shed(ctx context.Context, items int) error
}

// batchItemsField is the protobuf field number of the items in every batch write request.
const batchItemsField = 1

// sheddingRegistrar makes an overloaded server reject batch writes before it decodes them, because
// decoding is most of the cost of a rejection. An interceptor would run too late for that.
type sheddingRegistrar struct {
	grpc.ServiceRegistrar
	interceptor *interceptor
	attached    *atomic.Pointer[Attachment]
}

func (r sheddingRegistrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	wrapped := *desc
	wrapped.Methods = slices.Clone(desc.Methods)
	for i, m := range desc.Methods {
		name := "/" + desc.ServiceName + "/" + m.MethodName
		if r.interceptor.methods[name].class == pb.MethodPolicy_BATCH_MUTATION {
			wrapped.Methods[i].Handler = r.wrap(name, m.Handler)
		}
	}
	r.ServiceRegistrar.RegisterService(&wrapped, impl)
}

func (r sheddingRegistrar) wrap(method string, next grpc.MethodHandler) grpc.MethodHandler {
	return func(srv any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
		control := r.congestedAdmission()
		if control == nil {
			return next(srv, ctx, decode, interceptor)
		}
		start := time.Now()
		var raw emptypb.Empty // Empty keeps all fields as undecoded bytes.
		if err := decode(&raw); err != nil {
			return nil, err
		}
		encoded := raw.ProtoReflect().GetUnknown()
		if err := control.Shed(ctx, countBatchItems(encoded)); err != nil {
			r.interceptor.PaceRejection(ctx, err, &raw, int64(len(encoded)))
			return nil, r.interceptor.finishCall(ctx, method, start, err)
		}
		return next(srv, ctx, func(req any) error {
			if err := protocodec.Unmarshal(encoded, req.(proto.Message)); err != nil {
				return status.Errorf(codes.Internal, "cannot decode the request: %v", err) // gRPC also uses codes.Internal for a decoding error.
			}
			return nil
		}, interceptor)
	}
}

// congestedAdmission returns the backend's admission controller if batch writes are waiting to be
// admitted, and nil otherwise.
func (r sheddingRegistrar) congestedAdmission() Admission {
	if a := r.attached.Load(); a != nil && a.Admission != nil {
		if _, batch := a.Admission.AdmissionStats(); batch.Queued > 0 {
			return a.Admission
		}
	}
	return nil
}

func countBatchItems(encoded []byte) (items int) {
	for {
		field, _, n := protowire.ConsumeField(encoded)
		if n < 0 {
			return items
		}
		if field == batchItemsField {
			items++
		}
		encoded = encoded[n:]
	}
}
