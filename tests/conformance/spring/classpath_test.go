package spring

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
)

const mainClass = "com.example.likes.LikesApplication"

// These libraries bring their own versions of protobuf, gRPC, Guava and Netty.
const (
	canal = `
<dependency>
  <groupId>com.alibaba.otter</groupId><artifactId>canal.client</artifactId><version>1.1.8</version>
</dependency>
<dependency>
  <groupId>com.alibaba.otter</groupId><artifactId>canal.protocol</artifactId><version>1.1.8</version>
</dependency>`
	jetcd = `
<dependency>
  <groupId>io.etcd</groupId><artifactId>jetcd-core</artifactId><version>0.7.7</version>
</dependency>`
)

// oldVersions pins protobuf and gRPC to old versions, which Spring Boot would otherwise upgrade.
const oldVersions = `
<dependencyManagement><dependencies>
  <dependency>
    <groupId>com.google.protobuf</groupId><artifactId>protobuf-java</artifactId><version>3.6.1</version>
  </dependency>
  <dependency>
    <groupId>io.grpc</groupId><artifactId>grpc-bom</artifactId><version>1.60.0</version>
    <type>pom</type><scope>import</scope>
  </dependency>
</dependencies></dependencyManagement>`

// classPath returns the class path of the example with more dependencies before and after its own.
// Maven resolves them, because their order also decides which versions it selects.
func classPath(t *testing.T, before, after string) string {
	original, err := os.ReadFile(exampleDir + "/pom.xml")
	must(t, err)
	pom := strings.Replace(string(original), "<dependencies>", "<dependencies>"+before, 1)
	pom = strings.Replace(pom, "</dependencies>", after+"</dependencies>"+oldVersions, 1)

	cmd := exec.CommandContext(t.Context(), testenv.Program(t, "mvn"), "-q", "-B", "-Dmdep.outputFile=classpath",
		"-DincludeScope=runtime", "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath")
	cmd.Dir = filepath.Dir(testenv.WriteFile(t, "pom.xml", pom))
	cmd.Env = append(os.Environ(), "MAVEN_OPTS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC "+os.Getenv("MAVEN_OPTS"))
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("mvn: %v\n%s", err, output)
	}
	jars, err := os.ReadFile(filepath.Join(cmd.Dir, "classpath"))
	must(t, err)
	// The test proves nothing unless the old versions are on the class path.
	for _, jar := range []string{"protobuf-java-3.6.1.jar", "grpc-core-1.60.0.jar"} {
		if !strings.Contains(string(jars), jar) {
			t.Fatalf("the class path lacks %s: %s", jar, jars)
		}
	}
	return built(t, "classes") + string(os.PathListSeparator) + string(jars)
}
