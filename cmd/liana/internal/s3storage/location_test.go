package s3storage

import (
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/s3test"
)

func TestParseLocation(t *testing.T) {
	s3test.Isolate(t)
	for text, want := range map[string]string{
		"s3://bucket": "s3://bucket/", "s3://bucket/": "s3://bucket/",
		"s3://bucket/a b/c": "s3://bucket/a b/c/", "s3://bucket/a/": "s3://bucket/a/",
	} {
		if l, err := ParseLocation(text, ""); err != nil || l.String() != want {
			t.Errorf("ParseLocation(%q) = %v, %v; want %s", text, l, err, want)
		}
	}
	for _, c := range [][2]string{
		{"s3://", ""}, {"s3:/bucket", ""}, {"s3://b", ""}, {"s3://bucket//a", ""}, {"s3://bucket/a/../b", ""},
		{"s3://bucket/.", ""},
		{"s3://host:9000/bucket", ""}, {"s3://id:hunter2/x@bucket/a", ""}, {"s3://bucket/a?key=hunter2", ""},
		{"s3://bucket", "host:9000"}, {"s3://bucket", "http://id:hunter2@host"},
		{"s3://bucket", "http://id:hunter2/x@host"},
		{"s3://bucket", "http://host/hunter2"}, {"s3://bucket", "http://host?hunter2"},
	} {
		if _, err := ParseLocation(c[0], c[1]); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("ParseLocation(%q, %q): got %v, want an error without the secret", c[0], c[1], err)
		}
	}
}

func TestEndpointPrecedence(t *testing.T) {
	s3test.Isolate(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	check := func(flag, want string) {
		t.Helper()
		location, err := ParseLocation("s3://bucket", flag)
		must(t, err)
		s, err := connect(t.Context(), location, time.Minute)
		must(t, err)
		if got := s.location.endpoint.String(); got != want {
			t.Errorf("endpoint = %s, want %s", got, want)
		}
	}
	t.Setenv("AWS_ENDPOINT_URL", "")
	check("", "https://s3.amazonaws.com")
	const profile = "[default]\nendpoint_url = http://profile\n"
	t.Setenv("AWS_CONFIG_FILE", testenv.WriteFile(t, "config", profile))
	check("", "http://profile")
	t.Setenv("AWS_CONFIG_FILE",
		testenv.WriteFile(t, "config", profile+"services = a\n[services a]\ns3 =\n  endpoint_url = http://service\n"))
	check("", "http://service")
	t.Setenv("AWS_ENDPOINT_URL", "http://all:1/")
	check("", "http://all:1")
	t.Setenv("AWS_ENDPOINT_URL_S3", "https://s3")
	check("", "https://s3")
	t.Setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")
	check("", "https://s3.amazonaws.com")
	check("http://flag", "http://flag")
}
