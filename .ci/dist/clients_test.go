package main

import (
	"archive/zip"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

var javaModules = []string{"liana-client", "liana-junit", "liana-spring-boot-starter"}

func readZipped(t *testing.T, archive, name string) string {
	t.Helper()
	files, err := zip.OpenReader(archive)
	must(t, err)
	defer files.Close()
	data, err := fs.ReadFile(files, name)
	must(t, err)
	return string(data)
}

// checkClientVersions checks that each package has the version, the license and the generated code.
func checkClientVersions(t *testing.T, dist string) {
	for _, module := range append([]string{"liana-parent"}, javaModules...) {
		requireText(t, module, readFile(t, dist, module+"-"+testVersion+".pom"), "<version>"+testVersion+"</version>")
	}
	for _, module := range javaModules {
		jar := filepath.Join(dist, module+"-"+testVersion+".jar")
		requireText(t, jar, readZipped(t, jar, "META-INF/maven/io.github.lianadb/"+module+"/pom.properties"),
			"version="+testVersion)
		requireText(t, jar, readZipped(t, jar, "META-INF/LICENSE"), "Apache License")
	}

	name := "liana_client-" + pythonVersion
	wheel := filepath.Join(dist, name+"-py3-none-any.whl")
	sdist := filepath.Join(unpack(t, filepath.Join(dist, name+".tar.gz")), name)
	wheelMetadata := readZipped(t, wheel, name+".dist-info/METADATA")
	for _, metadata := range []string{wheelMetadata, readFile(t, sdist, "PKG-INFO")} {
		requireText(t, "the Python metadata", metadata, "\nVersion: "+pythonVersion+"\n", "License-File: LICENSE")
	}
	readZipped(t, wheel, "liana/v1/graph_pb2.py")
	readFile(t, sdist, "src/liana/v1/graph_pb2.py")

	npm := filepath.Join(unpack(t, filepath.Join(dist, "lianadb-client-"+testVersion+".tgz")), "package")
	requireText(t, "package.json", readFile(t, npm, "package.json"), `"version": "`+testVersion+`"`)
	readFile(t, npm, "LICENSE")
	readFile(t, npm, "dist/src/gen/liana/v1/graph.js")
}

// checkClientsRun installs each package as an application would, and uses it with the released server.
func checkClientsRun(t *testing.T, repo, dist string) {
	lianad := filepath.Join(unpack(t, filepath.Join(dist, hostPrefix+".tar.gz")), hostPrefix, "lianad")
	withServer := func(name string, f func(t *testing.T, dir, addr string)) {
		t.Run(name, func(t *testing.T) {
			addr, stop := startServer(t, exec.CommandContext(t.Context(), lianad, "start", "--data-dir", t.TempDir()))
			f(t, t.TempDir(), addr)
			stop()
		})
	}
	for _, suffix := range []string{"-py3-none-any.whl", ".tar.gz"} {
		withServer("python"+filepath.Ext(suffix), func(t *testing.T, dir, addr string) {
			mustRun(t, dir, nil, "python3", "-m", "venv", ".")
			mustRun(t, dir, nil, "bin/pip", "install", "--no-compile",
				filepath.Join(dist, "liana_client-"+pythonVersion+suffix))
			mustRun(t, dir, nil, "bin/python", filepath.Join(repo, "examples/python/likes.py"), addr)
		})
	}
	withServer("npm", func(t *testing.T, dir, addr string) {
		must(t, os.WriteFile(filepath.Join(dir, "package.json"), []byte("{}"), 0o644))
		must(t, copyFile(filepath.Join(repo, "examples/node/quickstart.mjs"), filepath.Join(dir, "main.mjs")))
		mustRun(t, dir, nil, "npm", "install", "--prefer-offline", "--ignore-scripts", "--no-audit",
			filepath.Join(dist, "lianadb-client-"+testVersion+".tgz"))
		requireText(t, "the output", mustRun(t, dir, nil, "node", "main.mjs", addr), "liked=true likes=1")
	})
	withServer("java", func(t *testing.T, dir, addr string) {
		// The released POMs resolve the dependencies. Installing them would change the user's repository.
		must(t, copyFile(filepath.Join(dist, "liana-parent-"+testVersion+".pom"), filepath.Join(dir, "pom.xml")))
		dir = filepath.Join(dir, "client")
		must(t, copyFile(filepath.Join(dist, "liana-client-"+testVersion+".pom"), filepath.Join(dir, "pom.xml")))
		mustRun(t, dir, nil, "mvn", "-q", "-B", "-DincludeScope=runtime", "-Dmdep.outputFile=classpath",
			"org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath")
		must(t, os.WriteFile(filepath.Join(dir, "Main.java"), fmt.Appendf(nil, javaProgram, addr), 0o644))
		if dependencies := strings.TrimSpace(readFile(t, dir, "classpath")); dependencies != "" {
			t.Errorf("the client's POM has the dependencies %s, want none", dependencies)
		}
		classPath := filepath.Join(dist, "liana-client-"+testVersion+".jar")
		requireText(t, "the output", mustRun(t, dir, nil, "java", "-cp", classPath, "Main.java"), "found=true")
	})
}

const javaProgram = `
import io.github.lianadb.client.*;

class Main {
    public static void main(String[] args) {
        try (var client = LianaClient.builder(%q).build()) {
            var session = client.session();
            var edge = Edge.of(Vertex.of("user", 42), "like", Vertex.of("note", 7));
            session.addEdge(edge);
            System.out.println("found=" + session.hasEdge(edge));
        }
    }
}
`
