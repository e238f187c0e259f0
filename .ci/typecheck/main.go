// Command typecheck checks the packages of Go modules, with their tests, for several platforms.
//
//	typecheck -platforms 'GOOS-GOARCH...' DIR...
//
// "go vet" would compile every dependency for each platform, which takes minutes. This command reads
// only source files, and ignores the function bodies of dependencies. It does not assemble or link.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func main() {
	platforms := flag.String("platforms", "", "list of GOOS-GOARCH, separated by spaces")
	flag.Parse()
	if *platforms == "" || flag.NArg() == 0 {
		fmt.Fprintln(os.Stderr, "usage: typecheck -platforms 'GOOS-GOARCH...' DIR...")
		os.Exit(2)
	}

	status := 0
	c := newChecker()
	for platform := range strings.FieldsSeq(*platforms) {
		for _, dir := range flag.Args() {
			if err := c.checkModule(dir, platform); err != nil {
				fmt.Fprintf(os.Stderr, "typecheck: the module in %q does not compile for %s:\n%v\n", dir, platform, err)
				status = 1
			}
		}
	}
	os.Exit(status)
}

// listedPackage is a package in the output of "go list".
type listedPackage struct {
	ImportPath  string // A package that is built for the tests of p has the suffix " [p.test]".
	Dir         string
	GoFiles     []string
	TestGoFiles []string
	ImportMap   map[string]string
	ForTest     string
	DepOnly     bool
}

// needsBodies reports whether to check the package's function bodies. A package that contains tests is
// listed both with and without them, and the first form covers the second.
func (p listedPackage) needsBodies() bool {
	return !p.DepOnly && (p.ForTest != "" || len(p.TestGoFiles) == 0)
}

// listPackages returns the packages of the module in dir, each after its dependencies.
func listPackages(dir, goos, goarch string) ([]listedPackage, error) {
	cmd := exec.Command("go", "list", "-deps", "-test",
		"-json=ImportPath,Dir,GoFiles,TestGoFiles,ImportMap,ForTest,DepOnly", "./...")
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "GOOS="+goos, "GOARCH="+goarch, "CGO_ENABLED=0")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}

	var packages []listedPackage
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p listedPackage
		if err := decoder.Decode(&p); err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		if !strings.HasSuffix(p.ImportPath, ".test") { // That is the generated main package of a test.
			packages = append(packages, p)
		}
	}
	return packages, nil
}

// checker keeps the parsed files, because the platforms and the modules share most of them.
type checker struct {
	positions *token.FileSet
	files     map[string]*ast.File
}

func newChecker() *checker {
	return &checker{positions: token.NewFileSet(), files: map[string]*ast.File{}}
}

// checkModule returns all type errors of the module in dir.
func (c *checker) checkModule(dir, platform string) error {
	goos, goarch, _ := strings.Cut(platform, "-")
	packages, err := listPackages(dir, goos, goarch)
	if err != nil {
		return err
	}

	var errs []error
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	for _, p := range packages {
		if checked[p.ImportPath] != nil {
			continue
		}
		files, err := c.parse(p)
		if err != nil {
			return err
		}

		config := types.Config{
			IgnoreFuncBodies: !p.needsBodies(),
			Importer:         importer{checked, p.ImportMap},
			Sizes:            types.SizesFor("gc", goarch),
			Error:            func(err error) { errs = append(errs, err) },
		}
		path, _, _ := strings.Cut(p.ImportPath, " ")
		checked[p.ImportPath], _ = config.Check(path, c.positions, files, nil) // config.Error gets every error.
	}
	return errors.Join(errs...)
}

func (c *checker) parse(p listedPackage) ([]*ast.File, error) {
	var files []*ast.File
	for _, name := range p.GoFiles {
		path := filepath.Join(p.Dir, name)
		if c.files[path] == nil {
			file, err := parser.ParseFile(c.positions, path, nil, parser.SkipObjectResolution)
			if err != nil {
				return nil, err
			}
			c.files[path] = file
		}
		files = append(files, c.files[path])
	}
	return files, nil
}

// importer resolves the imports of one package.
type importer struct {
	checked   map[string]*types.Package
	importMap map[string]string
}

func (i importer) Import(path string) (*types.Package, error) {
	if mapped, ok := i.importMap[path]; ok {
		path = mapped
	}
	if i.checked[path] == nil {
		return nil, errors.New("go list has not listed the package")
	}
	return i.checked[path], nil
}
