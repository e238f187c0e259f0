package kafkatest

import (
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

//go:embed pom.xml
var pom string

// install returns a cached directory with the broker's libraries in lib and a formatted data
// directory in data. It creates the directory if necessary.
func install() (string, error) {
	format := []string{"format", "--config", "server.properties", "--cluster-id", "bGlhbmEta2Fma2EtdGVzdA"}
	for _, mechanism := range []string{"SCRAM-SHA-256", "SCRAM-SHA-512"} {
		format = append(format, "--add-scram", fmt.Sprintf("%s=[name=%s,password=%s]", mechanism, User, Password))
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	cache = filepath.Join(cache, "liana")
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", err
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
	home := filepath.Join(cache, fmt.Sprintf("kafka-%.8x", sha256.Sum256(fmt.Append(nil, pom, format))))
	if _, err := os.Stat(home); err == nil {
		return home, nil
	}
	dir := home + ".partial"
	err = errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o755),
		os.WriteFile(filepath.Join(dir, "pom.xml"), []byte(pom), 0o600),
		writeConfig(dir, "127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3")) // Formatting stores no addresses.
	if err != nil {
		return "", err
	}
	for _, args := range [][]string{
		{"mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=lib"},
		javaCommand(classPath(dir), "kafka.tools.StorageTool", format...),
	} {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("%s: %w\n%s", args[0], err, out)
		}
	}
	return home, os.Rename(dir, home)
}

func classPath(home string) string { return filepath.Join(home, "lib", "*") }

// javaCommand returns a command line whose options favor a fast start and a small heap.
func javaCommand(classPath, class string, args ...string) []string {
	return append([]string{
		"java", "-Xms128m", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData",
		"-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote", "-Djava.io.tmpdir=.",
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", classPath, class,
	}, args...)
}
