package containers

import (
	"os"
	"strings"
	"testing"
)

// TestSpringExampleWithTestcontainers runs the command of the Spring guide. The make target has filled the local Maven
// repository, because the test host cannot download anything.
func TestSpringExampleWithTestcontainers(t *testing.T) {
	const command = "mvn -f examples/spring test -Dtest=LikesContainerIT"

	s := newShell(t)
	guide, err := os.ReadFile(repoPath(t, "docs/spring.md"))
	must(t, err)
	if !strings.Contains(string(guide), command+"\n") {
		t.Fatalf("the guide lacks the command %q", command)
	}

	// Without these settings, Testcontainers would pull one image that cleans up after a killed JVM, and another that
	// finds the host's address if the tests themselves run in a container.
	s.env = append(s.env, "TESTCONTAINERS_RYUK_DISABLED=true", "TESTCONTAINERS_HOST_OVERRIDE=localhost")

	s.env = append(s.env, "LIANAD=/nonexistent", "JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC")
	volumes := s.run("docker volume ls --quiet")

	const summary = "Tests run: 2, Failures: 0, Errors: 0, Skipped: 0"
	if out := s.run(command + " --offline --batch-mode"); !strings.Contains(out, summary) {
		t.Errorf("Maven has not printed %q", summary)
	}

	s.wantOutput("docker ps --all --quiet --filter label=org.testcontainers", "")
	s.wantOutput("docker volume ls --quiet", volumes)
}
