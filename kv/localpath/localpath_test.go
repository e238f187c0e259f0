package localpath

import "testing"

func TestCheck(t *testing.T) {
	for _, path := range []string{"s3://bucket/x", "s3:/bucket", "GS://b", "file:///tmp/x", "git+ssh://host"} {
		if Check("DIR", path) == nil {
			t.Errorf("%q was accepted", path)
		}
	}
	for _, path := range []string{"", "-", "/backup", "./s3://bucket", "C:/backup", "backup-12:30/x"} {
		if err := Check("DIR", path); err != nil {
			t.Errorf("%q: %v", path, err)
		}
	}
}
