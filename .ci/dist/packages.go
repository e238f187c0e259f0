package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

const chartDir = "deploy/helm"

// hatchling is pinned, because a wheel records the version of the tool that built it.
const hatchling = "hatchling==1.33.0"

// makeBOM is the Maven goal that writes target/bom.json.
const makeBOM = "org.cyclonedx:cyclonedx-maven-plugin:2.9.3:makeBom"

// packageChart writes the Helm chart. Its default image is the one that .ci/release pushes to $OCI_REGISTRY.
// Without that variable, the user of the chart must name a repository.
func (r *release) packageChart() error {
	dir := filepath.Join(r.src, chartDir)
	unpacked := filepath.Join(r.work, "chart")
	v := string(r.version)
	name := fmt.Sprintf("liana-%s.tgz", r.version)

	repository := ""
	if registry := os.Getenv("OCI_REGISTRY"); registry != "" {
		repository = registry + "/lianadb/liana"
	}

	values := filepath.Join(dir, "values.yaml")
	err := errors.Join(
		replaceOnce(values, `(?m)^  repository: ""`, fmt.Sprintf("  repository: %q", repository)),
		replaceOnce(values, `(?m)^  tag: ""`, fmt.Sprintf("  tag: %q", v)),
		os.RemoveAll(filepath.Join(dir, "ci")), r.copyLicense(dir), os.Mkdir(unpacked, 0o755))
	if err != nil {
		return err
	}

	// Helm records the current time in a package, so its files are archived again.
	err = r.runAll(r.work, nil,
		[]string{"helm", "package", dir, "--version", v, "--app-version", v},
		[]string{"tar", "-xzf", name, "-C", unpacked})
	if err != nil {
		return err
	}

	entries, err := readTree(unpacked, "")
	if err != nil {
		return err
	}
	return r.writeTar(filepath.Join(r.out, name), entries)
}

// packageJava writes the jars and the POM of each module that applications use, and their parent POM.
// It also writes an SBOM for the client, whose POM does not list the libraries inside its jar.
func (r *release) packageJava() error {
	dir := filepath.Join(r.src, "clients/java")
	modules := []string{"liana-client", "liana-junit", "liana-spring-boot-starter"}

	poms, err := filepath.Glob(filepath.Join(dir, "*", "pom.xml"))
	nested, nestedErr := filepath.Glob(filepath.Join(dir, "*", "*", "pom.xml"))
	poms = append(poms, nested...)
	err = errors.Join(err, nestedErr)
	for _, pom := range append(poms, filepath.Join(dir, "pom.xml")) {
		err = errors.Join(err, replaceOnce(pom, `<version>[0-9.]+-SNAPSHOT<`, fmt.Sprintf("<version>%s<", r.version)))
	}

	for _, module := range modules {
		err = errors.Join(err, r.copyLicense(filepath.Join(dir, module, "src/main/resources/META-INF")))
	}
	if err != nil {
		return err
	}

	err = r.runAll(dir, []string{"MAVEN_OPTS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC " + os.Getenv("MAVEN_OPTS")},
		[]string{
			"mvn", "-q", "-B", makeBOM, "package", "source:jar-no-fork", "javadoc:jar",
			"-pl", strings.Join(modules, ","), "-Dmaven.test.skip",
			"-DoutputFormat=json", "-Dcyclonedx.skipNotDeployed=false",
			"-Dproject.build.outputTimestamp=" + r.time.Format(time.RFC3339),
		})
	if err != nil {
		return err
	}

	err = copyFile(filepath.Join(dir, "pom.xml"), filepath.Join(r.out, fmt.Sprintf("liana-parent-%s.pom", r.version)))
	for _, module := range modules {
		name := fmt.Sprintf("%s-%s", module, r.version)
		pom := "pom.xml"
		if module == "liana-client" {
			pom = "dependency-reduced-pom.xml" // It omits the libraries that the jar contains.
			bom := filepath.Join(dir, module, "target", "bom.json")
			err = errors.Join(err, copyFile(bom, filepath.Join(r.out, name+".cdx.json")))
		}

		err = errors.Join(err, copyFile(filepath.Join(dir, module, pom), filepath.Join(r.out, name+".pom")))
		for _, jar := range []string{name + ".jar", name + "-sources.jar", name + "-javadoc.jar"} {
			err = errors.Join(err, copyFile(filepath.Join(dir, module, "target", jar), filepath.Join(r.out, jar)))
		}
	}

	return err
}

var buildRequirements = regexp.MustCompile(`(?m)^requires = (\[.*\])$`)

// packagePython writes a wheel and a source distribution.
func (r *release) packagePython() error {
	dir := filepath.Join(r.src, "clients/python")
	venv := filepath.Join(r.work, "venv")
	project := filepath.Join(dir, "pyproject.toml")
	python := filepath.Join(venv, "bin/python")

	err := errors.Join(r.copyLicense(dir),
		replaceOnce(project, `(?m)^version = .*$`, fmt.Sprintf("version = %q", r.version.python())))
	if err != nil {
		return err
	}

	text, err := os.ReadFile(project)
	if err != nil {
		return err
	}
	var requires []string
	if m := buildRequirements.FindSubmatch(text); m == nil || json.Unmarshal(m[1], &requires) != nil {
		return errors.New("pyproject.toml must list build-system.requires on one line, in double quotes")
	}

	return r.runAll(dir, nil,
		[]string{"python3", "-m", "venv", venv},
		append([]string{python, "-m", "pip", "install", "--disable-pip-version-check", "--no-compile", hatchling},
			requires...),
		[]string{python, "-m", "hatchling", "build", "--directory", r.out})
}

// packageNPM writes the tarball of the TypeScript client. The field "private" only keeps a
// development version from being published by mistake.
func (r *release) packageNPM() error {
	dir := filepath.Join(r.src, "clients/typescript")
	if err := r.copyLicense(dir); err != nil {
		return err
	}
	return r.runAll(dir, nil,
		[]string{"npm", "ci", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund"},
		[]string{"npm", "pkg", "set", "version=" + string(r.version)},
		[]string{"npm", "pkg", "delete", "private"},
		[]string{"npm", "pack", "--ignore-scripts=false", "--pack-destination", r.out})
}

// replaceOnce edits a file. It requires exactly one match, so that a change to the file cannot leave
// a development version in a release.
func replaceOnce(file, pattern, replacement string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	re := regexp.MustCompile(pattern)
	if n := len(re.FindAll(text, -1)); n != 1 {
		return fmt.Errorf("%s has %d matches of %s, want 1", file, n, pattern)
	}
	return os.WriteFile(file, re.ReplaceAllLiteral(text, []byte(replacement)), 0o644)
}
