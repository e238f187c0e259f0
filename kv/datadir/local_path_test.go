package datadir

import "testing"

func TestCheckLocalPath(t *testing.T) {
	for _, path := range []string{
		"s3://bucket/x", "s3:/bucket", "GS://b", "file:///tmp/x", "git+ssh://host", "me@host:/b", "me@host:b",
		"me@[::1]:b",
	} {
		if CheckLocalPath("DIR", path) == nil {
			t.Errorf("%q was accepted", path)
		}
	}
	for _, path := range []string{
		"", "-", "/backup", "./s3://bucket", "C:/backup", "./me@host:/b", "db@daily/12:30", "backup-12:30/x",
	} {
		if err := CheckLocalPath("DIR", path); err != nil {
			t.Errorf("%q: %v", path, err)
		}
	}
}
