package web

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// These patterns extract the method and the path from a curl command.
var (
	curlMethod = regexp.MustCompile(`-X ([A-Z]+)`)
	curlPath   = regexp.MustCompile(`127\.0\.0\.1:7401(/v1/[^\s'"?]*)`)
)

// Every RPC with an HTTP route needs a curl example in examples/http.sh, which `make tour` runs.
func TestEveryRouteHasExample(t *testing.T) {
	doc, err := os.ReadFile("../../../examples/http.sh")
	if err != nil {
		t.Fatal(err)
	}
	examples := map[string][]string{} // paths by method
	for line := range strings.Lines(string(doc)) {
		if !strings.Contains(line, "curl ") {
			continue
		}
		for _, m := range curlPath.FindAllStringSubmatch(line, -1) {
			method := "GET"
			if strings.Contains(line, "--json") {
				method = "POST"
			}
			if x := curlMethod.FindStringSubmatch(line); x != nil {
				method = x[1]
			}
			examples[method] = append(examples[method], m[1])
		}
	}
	forEachMethod(func(m protoreflect.MethodDescriptor) {
		rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
		if rule == nil {
			return
		}
		for _, r := range append([]*annotations.HttpRule{rule}, rule.GetAdditionalBindings()...) {
			method, pattern := methodAndPattern(r)
			if hasExample(examples[method], pattern) {
				return
			}
		}
		t.Errorf("examples/http.sh has no curl example for %s", m.FullName())
	})
}

func hasExample(paths []string, pattern string) bool {
	var want strings.Builder
	for pattern != "" {
		loc := pathVariable.FindStringSubmatchIndex(pattern)
		if loc == nil {
			want.WriteString(regexp.QuoteMeta(pattern))
			break
		}
		want.WriteString(regexp.QuoteMeta(pattern[:loc[0]]))
		if loc[4] >= 0 { // A variable such as {name=**} can match several segments.
			want.WriteString(".+")
		} else {
			want.WriteString("[^/:]+")
		}
		pattern = pattern[loc[1]:]
	}
	re := regexp.MustCompile("^" + want.String() + "$")
	return slices.ContainsFunc(paths, re.MatchString)
}
