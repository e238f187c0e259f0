package buildinfo

import "testing"

// A test binary has no module version. The tests in .ci/dist cover programs that have one.
func TestVersion(t *testing.T) {
	for linked, want := range map[string]string{"v1.2.3": "v1.2.3", "": "devel"} {
		if got := Version(linked); got != want {
			t.Errorf("Version(%q) = %q, want %q", linked, got, want)
		}
	}
}
