// Package buildinfo determines the version that the programs report.
package buildinfo

import "runtime/debug"

// Version returns the version of the running program. linked is the version that the Makefile passed
// to the linker. "go install" passes none, so Version then returns the version of the module, which
// the go command records in the binary. It returns "devel" if neither is known.
func Version(linked string) string {
	if linked != "" {
		return linked
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return "devel"
}
