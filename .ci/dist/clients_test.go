package main

import (
	"archive/zip"
	"io/fs"
	"path/filepath"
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

	client := filepath.Join(dist, "liana-client-"+testVersion)
	readZipped(t, client+"-sources.jar", "io/github/lianadb/client/LianaClient.java")
	readZipped(t, client+"-javadoc.jar", "io/github/lianadb/client/LianaClient.html")

	name := "lianadb-" + pythonVersion
	wheel := filepath.Join(dist, name+"-py3-none-any.whl")
	sdist := filepath.Join(unpack(t, filepath.Join(dist, name+".tar.gz")), name)
	wheelMetadata := readZipped(t, wheel, name+".dist-info/METADATA")
	for _, metadata := range []string{wheelMetadata, readFile(t, sdist, "PKG-INFO")} {
		requireText(t, "the Python metadata", metadata, "\nVersion: "+pythonVersion+"\n", "License-File: LICENSE")
	}
	readZipped(t, wheel, "lianadb/v1/graph_pb2.py")
	readFile(t, sdist, "src/lianadb/v1/graph_pb2.py")

	npm := filepath.Join(unpack(t, filepath.Join(dist, "lianadb-client-"+testVersion+".tgz")), "package")
	requireText(t, "package.json", readFile(t, npm, "package.json"), `"version": "`+testVersion+`"`)
	readFile(t, npm, "LICENSE")
	readFile(t, npm, "dist/src/gen/liana/v1/graph.js")
}
