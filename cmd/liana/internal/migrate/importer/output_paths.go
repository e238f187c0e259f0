package importer

import (
	"os"
	"path/filepath"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// checkOutputPaths rejects output files that would overwrite the input file or each other.
func checkOutputPaths(input, rejects string, progress progressFile) error {
	switch {
	case sameFile(rejects, input):
		return cli.Usagef("--rejects: %s is the input file; choose another path", rejects)
	case sameFile(progress.name, input):
		return cli.Usagef("--progress-file: would overwrite the input file %s; choose another path", input)
	case sameFile(rejects, progress.name):
		return cli.Usagef("--rejects: %s is the progress file; choose another path", rejects)
	}
	return nil
}

// sameFile reports whether two paths refer to the same file, which need not exist.
func sameFile(a, b string) bool {
	if a == "" || b == "" {
		return false
	}
	if filepath.Clean(a) == filepath.Clean(b) {
		return true
	}
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
