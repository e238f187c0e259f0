package server

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/capacity"
)

// methodTable maps "/package.Service/Method" to the policy option in the method's .proto file. It
// drives authorization, auditing and activity statistics.
type methodTable map[string]methodPolicy

type methodPolicy struct {
	role    auth.Role
	class   pb.MethodPolicy_RequestClass
	audited bool
	request protoreflect.MessageDescriptor // nil for an unknown method
}

// loadMethodTable reads the policies of all public methods. It fails if one is incomplete.
func loadMethodTable(files *protoregistry.Files) (methodTable, error) {
	roles := map[pb.MethodPolicy_Role]auth.Role{
		pb.MethodPolicy_READ:   auth.Read,
		pb.MethodPolicy_WRITE:  auth.Write,
		pb.MethodPolicy_ADMIN:  auth.Admin,
		pb.MethodPolicy_BACKUP: auth.Backup,
	}

	table := methodTable{}
	var errs []error
	addFile := func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				method := service.Methods().Get(j)
				policy := proto.GetExtension(method.Options(), pb.E_Policy).(*pb.MethodPolicy)
				role, ok := roles[policy.GetRole()]
				if !ok || policy.GetRequestClass() == pb.MethodPolicy_REQUEST_CLASS_UNSPECIFIED {
					errs = append(errs, fmt.Errorf("%s: option (policy) must set role and request_class",
						method.FullName()))
					continue
				}
				table[fmt.Sprintf("/%s/%s", service.FullName(), method.Name())] = methodPolicy{
					role, policy.GetRequestClass(), policy.GetAudited(), method.Input(),
				}
			}
		}
		return true
	}
	files.RangeFilesByPackage("liana.v1", addFile)
	files.RangeFilesByPackage("liana.tools.v1", addFile)

	return table, errors.Join(errs...)
}

// policy returns the policy of a method. Unknown methods require an admin.
func (t methodTable) policy(method string) methodPolicy {
	if policy, ok := t[method]; ok {
		return policy
	}
	return methodPolicy{role: auth.Admin}
}

// requiredRole returns the minimum role for a method.
func (t methodTable) requiredRole(method string) auth.Role { return t.policy(method).role }

// capacityClass returns the class of a call. It depends on the method as well as on the key, because an
// application may have an admin key, and every client is an admin in a cluster without keys.
func (policy methodPolicy) capacityClass(caller *auth.Caller, method string) capacity.Class {
	switch {
	case policy.role == auth.Write:
		return capacity.Write
	case policy.class != pb.MethodPolicy_OTHER, !caller.Role().Includes(auth.Backup):
		return capacity.Read
	case method == pb.Changes_Watch_FullMethodName, method == pb.Multiplexer_Multiplex_FullMethodName:
		return capacity.Read
	}
	return capacity.Operator
}

// isAudited reports whether the calls of a method have audit records.
func (policy methodPolicy) isAudited() bool {
	return policy.audited || policy.role.Includes(auth.Backup)
}

// auditMessage returns the log message of a method's audit records, or "" if it has none.
func (t methodTable) auditMessage(method string) string {
	switch policy := t.policy(method); {
	case policy.audited:
		return SensitiveCallMessage
	case policy.isAudited():
		return adminCallMessage
	}
	return ""
}
