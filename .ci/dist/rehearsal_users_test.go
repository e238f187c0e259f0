package main

import (
	"bufio"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

// startServer runs a lianad command on the default ports until the test ends, and requires a clean exit.
func startServer(t *testing.T, cmd *exec.Cmd) {
	var log strings.Builder
	cmd.Stderr = &log
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() {
		must(t, cmd.Process.Signal(syscall.SIGTERM))
		if err := cmd.Wait(); err != nil {
			t.Errorf("lianad: %v\n%s", err, &log)
		}
	})

	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "liana ready") {
			return
		}
	}
	t.Fatal("lianad exited before it was ready")
}

// downloadPrograms returns a directory with the contents of a published archive.
func downloadPrograms(t *testing.T, platform string) string {
	dir := t.TempDir()
	shell(t, dir, `gh release download "$TAG" --pattern '*-`+platform+`.tar.gz'; tar -xf *.gz --strip-components=1`)
	return dir
}

// newProject starts the published server, and returns an empty directory.
func newProject(t *testing.T) string {
	startServer(t, exec.Command(filepath.Join(downloadPrograms(t, host), "lianad"), "start", "--data-dir", t.TempDir()))
	return t.TempDir()
}

// useChartAndImage runs the image that the published chart names. The tests in tests/containers use real engines.
func (r *rehearsal) useChartAndImage(t *testing.T) {
	login := filepath.Join(t.TempDir(), "login.json")
	t.Setenv("REGISTRY_AUTH_FILE", login)
	t.Setenv("HELM_REGISTRY_CONFIG", login)
	mustRun(t, "", nil, "skopeo", "login", "--username=owner", "--password", password, r.ociHost)

	objects := mustRun(t, "", nil, "helm", "template", "liana", "oci://"+r.ociHost+"/lianadb/charts/liana",
		"--version", string(r.version), "--kube-version=1.30.0", "--set=insecure=true")
	match := regexp.MustCompile(`image: "[^/"]+(/.*)"`).FindStringSubmatch(objects)
	if match == nil {
		t.Fatalf("the chart does not use the published image:\n%s", objects)
	}

	roots := map[string]string{}
	architectures := shell(t, r.checkout, `sed -n 's/.*-linux-\(.*\)\.tar\.gz$/\1/p' dist/SHA256SUMS`)
	for arch := range strings.FieldsSeq(architectures) {
		roots[arch] = unpackImage(t, "docker://"+r.ociHost+match[1], arch)
		archive := downloadPrograms(t, "linux-"+arch)
		for _, file := range []string{"bin/lianad", "bin/liana", "licenses/LICENSE", "licenses/THIRD_PARTY_NOTICES"} {
			mustRun(t, roots[arch], nil, "cmp", file, filepath.Join(archive, filepath.Base(file)))
		}
	}

	root := roots[runtime.GOARCH]
	startServer(t, exec.Command("chroot", "--userspec=65532:65532", root, "/bin/lianad", "start", "--data-dir=/data"))
	shell(t, root, "bin/liana edge add user:42 like note:7")
}

const dependencyPlugin = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0"

// The user's repository supplies the plugins, but must not receive the test's version.
const mavenSettings = `<settings>
  <localRepository>repository</localRepository>
  <mirrors>
    <mirror><id>cache</id><mirrorOf>central</mirrorOf><url>file://${user.home}/.m2/repository</url></mirror>
  </mirrors>
</settings>`

const mavenProject = `<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>com.example</groupId>
  <artifactId>application</artifactId>
  <version>1</version>
  <repositories>
    <repository><id>published</id><url>file://%s</url></repository>
  </repositories>
  <dependencies>
    <dependency>
      <groupId>io.github.lianadb</groupId>
      <artifactId>liana-spring-boot-starter</artifactId>
      <version>%[2]s</version>
    </dependency>
    <dependency>
      <groupId>io.github.lianadb</groupId>
      <artifactId>liana-junit</artifactId>
      <version>%[2]s</version>
    </dependency>
  </dependencies>
</project>`

const javaProgram = `
import io.github.lianadb.client.*;

class Main {
    public static void main(String[] args) {
        try (var client = LianaClient.builder("127.0.0.1:7400").build()) {
            var session = client.session();
            var edge = Edge.of(Vertex.of("user", 42), "like", Vertex.of("note", 7));
            session.addEdge(edge);
            System.out.println("found=" + session.hasEdge(edge));
        }
    }
}
`

func (r *rehearsal) useMaven(t *testing.T) {
	dir := newProject(t)
	writeFile(t, filepath.Join(dir, "settings.xml"), mavenSettings)
	writeFile(t, filepath.Join(dir, "pom.xml"), fmt.Sprintf(mavenProject, r.mavenDir, r.version))
	writeFile(t, filepath.Join(dir, "Main.java"), javaProgram)

	shell(t, dir, "mvn -q -B -s settings.xml -Dmdep.outputFile=classpath "+dependencyPlugin+":build-classpath")
	classPath := readFile(t, dir, "classpath")
	if len(filepath.SplitList(classPath)) != len(javaModules) {
		t.Errorf("the class path is %s, want only %v", classPath, javaModules)
	}
	requireText(t, "the output", mustRun(t, dir, nil, "java", "-cp", classPath, "Main.java"), "found=true")
}

func (r *rehearsal) usePyPI(t *testing.T) {
	for _, format := range []string{"only-binary", "no-binary"} {
		t.Run(format, func(t *testing.T) {
			dir := newProject(t)
			shell(t, dir, `"$REHEARSAL/venv/bin/python" -m venv .`)
			mustRun(t, dir, nil, "bin/pip", "install", "--no-compile", "--index-url", r.pypiURL+"/simple/",
				"--find-links", filepath.Join(r.work, "wheels"), "--"+format, "lianadb", "lianadb=="+r.version.python())
			mustRun(t, dir, nil, "bin/python", filepath.Join(r.checkout, "examples/python/likes.py"), "127.0.0.1:7400")
		})
	}
}

func (r *rehearsal) useNPM(t *testing.T) {
	dir := newProject(t)
	writeFile(t, filepath.Join(dir, "package.json"), "{}")
	must(t, copyFile(filepath.Join(r.checkout, "examples/node/quickstart.mjs"), filepath.Join(dir, "main.mjs")))

	mustRun(t, dir, nil, "npm", "install", "--prefer-offline", "--no-audit", "--@lianadb:registry="+r.npmURL,
		"@lianadb/client@"+string(r.version))
	requireText(t, "the output", shell(t, dir, "node main.mjs 127.0.0.1:7400"), "liked=true likes=1")
}

const goProgram = `package main

import (
	"context"
	"fmt"
	"log"

	"github.com/lianadb/liana/clients/go/client"
)

func main() {
	c, err := client.New(client.Config{Addrs: []string{"127.0.0.1:7400"}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	like := client.Edge{Src: client.V("user", "42"), Type: "like", Dst: client.V("note", "7")}
	fmt.Println(c.HasEdge(context.Background(), like))
}
`

// useGoModules has the go command read the tags from Git, as a module proxy does.
func (r *rehearsal) useGoModules(t *testing.T) {
	dir := newProject(t)
	for name, value := range map[string]string{
		"GIT_CONFIG_COUNT":   "1",
		"GIT_CONFIG_KEY_0":   "url.file://" + r.work + "/origin.git.insteadOf",
		"GIT_CONFIG_VALUE_0": "https://" + serverModule,
		"GONOPROXY":          serverModule,
		"GOSUMDB":            "off",
		"GOBIN":              dir,
		"GOGC":               "400",
		"CGO_ENABLED":        "0",
		"GOFLAGS":            "-trimpath -modcacherw -gcflags=all=-dwarf=false -ldflags=-s",
	} {
		t.Setenv(name, value)
	}

	writeFile(t, filepath.Join(dir, "main.go"), goProgram)
	out := shell(t, dir, "go mod init example.com/application; go get "+clientModule+"/client@$TAG; go run .")
	requireText(t, "the output", out, "false <nil>")

	// In a clone of the tag, the go command compares the modules with the checksums that dist has computed.
	shell(t, t.TempDir(), `
		git clone -q --branch "$TAG" "$REHEARSAL/origin.git" .
		for module in . clients/go cmd/lianabench; do go -C $module list -deps ./...; done`)

	for _, name := range []string{"lianad", "liana"} {
		out := shell(t, dir, "go install "+serverModule+"/cmd/"+name+"@$TAG; ./"+name+" version")
		requireText(t, name+" version", out, name+" "+r.version.tag()+" ")
	}
}
