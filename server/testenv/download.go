package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// Cached returns the directory liana/name in the user's cache directory. If it does not exist, fill
// creates its contents in a directory that is then renamed. The name must change with the contents.
func Cached(name string, fill func(dir string) error) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	cache = filepath.Join(cache, "liana")
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", err
	}

	home := filepath.Join(cache, name)
	if _, err := os.Stat(home); err == nil {
		return home, nil
	}

	// The lock keeps the tests of several packages from downloading the same files at once.
	lock, err := os.Open(cache)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("lock %s: %w", cache, err)
	}

	// Another process may have filled the directory while this one waited for the lock.
	if _, err := os.Stat(home); err == nil {
		return home, nil
	}

	dir := home + ".partial"
	if err := os.RemoveAll(dir); err != nil {
		return "", err
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", err
	}

	if err := fill(dir); err != nil {
		return "", err
	}
	return home, os.Rename(dir, home)
}

// Run runs a command line in dir. Its error includes the output.
func Run(dir string, args ...string) error {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", args[0], err, out)
	}
	return nil
}

// DownloadJars uses Maven to copy the dependencies that a POM names to the subdirectory lib of dir.
func DownloadJars(dir, pom string) error {
	if err := os.WriteFile(filepath.Join(dir, "pom.xml"), []byte(pom), 0o600); err != nil {
		return err
	}
	return Run(dir, "mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=lib")
}

// JavaCommand returns a command line that runs a class from home or from its subdirectory lib. The
// options favor a fast start and a small heap.
func JavaCommand(home, class string, args ...string) []string {
	return append([]string{
		"java", "-Xms128m", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData",
		"-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote", "-Djava.io.tmpdir=.",
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", home + ":" + filepath.Join(home, "lib", "*"), class,
	}, args...)
}
