package arch

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// typedPackage is a type-checked package without its tests.
type typedPackage struct {
	name  string
	fset  *token.FileSet
	files []*ast.File
	info  *types.Info

	findings []string
}

// report records a violation at n.
func (tp *typedPackage) report(n ast.Node, format string, args ...any) {
	p := tp.fset.Position(n.Pos())
	where := fmt.Sprintf("%s:%d: ", path.Join(tp.name, filepath.Base(p.Filename)), p.Line)
	tp.findings = append(tp.findings, where+fmt.Sprintf(format, args...))
}

// check runs every rule over the package.
func (tp *typedPackage) check() []string {
	tp.findings = nil
	for _, file := range tp.files {
		tp.checkUses(file)
		tp.checkDeclarations(file)
		tp.checkChanges(file)
	}
	return tp.findings
}

// compiledPackages compiles and lists each module at most once for all tests.
var compiledPackages = map[string]func() (map[string]listedPackage, error){
	".":         listCompiledOnce("."),
	benchModule: listCompiledOnce(benchModule),
}

func listCompiledOnce(dir string) func() (map[string]listedPackage, error) {
	return sync.OnceValues(func() (map[string]listedPackage, error) { return goList(dir, "-deps", "-export") })
}

// compiled lists the module in dir and its dependencies, and returns an importer for their export data.
func compiled(t *testing.T, dir string, fset *token.FileSet) (map[string]listedPackage, types.Importer) {
	t.Helper()
	pkgs, err := compiledPackages[dir]()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	exports := map[string]string{}
	for _, p := range pkgs {
		exports[p.ImportPath] = p.Export
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) }
	return pkgs, importer.ForCompiler(fset, "gc", open)
}

// typeCheck loads every hand-written package of the module in dir, which is "." or benchModule.
func typeCheck(t *testing.T, dir string) []*typedPackage {
	t.Helper()
	fset := token.NewFileSet()
	pkgs, imp := compiled(t, dir, fset)
	var all []*typedPackage
	for name, p := range pkgs {
		generated := within(name, "proto") && filepath.Base(name) == "v1"
		if !within(p.ImportPath, path.Join(module, dir)) || generated {
			continue
		}
		var sources []string
		for _, f := range p.GoFiles {
			sources = append(sources, filepath.Join(p.Dir, f))
		}
		c, err := newTypedPackage(name, fset, imp, sources)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, c)
	}
	return all
}

func newTypedPackage(name string, fset *token.FileSet, imp types.Importer, sources []string) (*typedPackage, error) {
	c := &typedPackage{name: name, fset: fset, info: &types.Info{
		Types: map[ast.Expr]types.TypeAndValue{}, Uses: map[*ast.Ident]types.Object{},
		Defs: map[*ast.Ident]types.Object{},
	}}
	for _, source := range sources {
		file, err := parser.ParseFile(fset, source, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		c.files = append(c.files, file)
	}
	conf := types.Config{Importer: imp}
	_, err := conf.Check(module+"/"+name, fset, c.files, c.info)
	return c, err
}

// qualifiedName returns the qualified name that an identifier refers to, such as "os.Exit". It returns ""
// for methods and local names.
func (tp *typedPackage) qualifiedName(id *ast.Ident) string {
	obj := tp.info.Uses[id]
	if obj == nil {
		return ""
	}
	if _, builtin := obj.(*types.Builtin); builtin {
		return obj.Name()
	}
	if obj.Pkg() == nil || obj.Parent() != obj.Pkg().Scope() {
		return ""
	}
	return obj.Pkg().Path() + "." + obj.Name()
}

// bans lists forbidden functions and their alternatives.
var bans = []struct {
	names   []string
	applies func(file string) bool // file is relative to the repository root
	instead string
}{
	{
		names: []string{
			"os.Exit", "log.Fatal", "log.Fatalf", "log.Fatalln", "log.Panic", "log.Panicf", "log.Panicln",
		},
		applies: func(file string) bool {
			return !matches([]string{"cmd/...", "server/command/...", "examples/...", "tests/..."}, file)
		},
		instead: "return an error: only a command ends the process",
	},
	{
		names: []string{
			"log.Print", "log.Printf", "log.Println", "fmt.Print", "fmt.Printf", "fmt.Println", "log/slog.Default",
			"log/slog.SetDefault",
		},
		applies: func(file string) bool { return !within(file, "examples") }, // Examples print their results.
		instead: "take a *slog.Logger or an io.Writer",
	},
	{
		names: []string{
			"time.Now", "time.Since", "time.Until", "time.After", "time.Sleep", "time.NewTimer", "time.NewTicker",
			"time.AfterFunc",
			"os.Getenv", "os.Hostname", "os.Getpid", "runtime.NumCPU", "runtime.NumGoroutine",
		},
		applies: isDeterministic,
		instead: "take it from the log entry: replicas must agree",
	},
}

// panics lists the functions that may panic, with the reason.
var panics = map[string]string{
	"kv/pebblekv/events.go:events.Fatalf": "Pebble calls it on a fatal error and requires that it does not return",
	"kv/pebblekv/store.go:openDB":         "it rethrows panics that it does not recognize",
}

// deterministic lists the packages that must produce the same state on every replica.
var deterministic = []string{
	"edgelist", "kv/counter", "kv/dedupe", "kv/expiry", "graph/internal/codec", "graph/internal/state",
}

func isDeterministic(file string) bool { return matches(deterministic, path.Dir(file)) }

// A rule that names a missing function checks nothing, so every name in the rules must exist.
func TestRulesNameExistingFunctions(t *testing.T) {
	fset := token.NewFileSet()
	_, imp := compiled(t, ".", fset)
	for _, b := range bans {
		for _, name := range b.names {
			importPath, function, _ := strings.Cut(name, ".")
			pkg, err := imp.Import(importPath)
			if err != nil {
				t.Fatalf("bans: %s: %v", name, err)
			}
			if pkg.Scope().Lookup(function) == nil {
				t.Errorf("bans: %s does not exist", name)
			}
		}
	}
	for name := range panics {
		source, function, _ := strings.Cut(name, ":")
		file, err := parser.ParseFile(fset, filepath.Join(root, source), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatalf("panics: %s: %v", name, err)
		}
		declared := slices.ContainsFunc(file.Decls, func(d ast.Decl) bool {
			f, ok := d.(*ast.FuncDecl)
			return ok && functionName(f) == function
		})
		if !declared {
			t.Errorf("panics: %s does not exist", name)
		}
	}
}

// Only package clocktest may call synctest.Test. The bans list cannot enforce that, because it skips test files.
func TestFakeClocksUseClocktest(t *testing.T) {
	directCall := regexp.MustCompile(`\bsynctest\.Test\(`)
	sourceFiles(t, func(file string, content []byte) {
		if !within(file, "proto/clocktest") && directCall.Match(content) {
			t.Errorf("%s calls synctest.Test, which can crash the race detector: use clocktest.Run", file)
		}
	})
}

func TestSourceRules(t *testing.T) {
	checkSourceRules(t, ".")
}

func TestSourceRulesInBenchmarks(t *testing.T) {
	if testing.Short() {
		t.Skip("this compiles lianabench: run it without -short")
	}
	checkSourceRules(t, benchModule)
}

func checkSourceRules(t *testing.T, dir string) {
	t.Helper()
	for _, c := range typeCheck(t, dir) {
		for _, finding := range c.check() {
			t.Error(finding)
		}
	}
}

// checkUses reports banned functions and panics that are not assertions. In deterministic files, it
// also reports randomness and iteration over maps.
func (tp *typedPackage) checkUses(file *ast.File) {
	name := path.Join(tp.name, filepath.Base(tp.fset.Position(file.Pos()).Filename))
	function, sorted := "", map[*ast.RangeStmt]bool{}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			function = name + ":" + functionName(n)
		case *ast.Ident:
			tp.checkName(n, name)
		case *ast.CallExpr:
			id, ok := n.Fun.(*ast.Ident)
			if ok && tp.qualifiedName(id) == "panic" && !isAssertion(n) && panics[function] == "" {
				tp.report(n, `panic: return an error, or use panic("bug: …") for an assertion`)
			}
			if types.ExprString(n.Fun) == "cmp.Or" && tp.info.TypeOf(n).String() == "error" {
				tp.report(n, "cmp.Or of errors: return each error where it occurs")
			}
		case *ast.BlockStmt:
			tp.markSorted(n.List, sorted)
		case *ast.RangeStmt:
			_, overMap := tp.info.Types[n.X].Type.Underlying().(*types.Map)
			if overMap && isDeterministic(name) && !sorted[n] && !tp.hasComment(file, n, "any order:") {
				tp.report(n, `range over a map: sort, or say why it does not matter: "// any order: …"`)
			}
		}
		return true
	})
}

// markSorted marks the range loops that are directly followed by a sort.
func (tp *typedPackage) markSorted(list []ast.Stmt, sorted map[*ast.RangeStmt]bool) {
	for i, stmt := range list[:max(0, len(list)-1)] {
		loop, ok := stmt.(*ast.RangeStmt)
		next, isExpr := list[i+1].(*ast.ExprStmt)
		if !ok || !isExpr {
			continue
		}
		if call, ok := next.X.(*ast.CallExpr); ok {
			sel, ok := call.Fun.(*ast.SelectorExpr)
			if ok && strings.HasPrefix(tp.qualifiedName(sel.Sel), "slices.Sort") {
				sorted[loop] = true
			}
		}
	}
}

func (tp *typedPackage) checkName(id *ast.Ident, file string) {
	use := tp.qualifiedName(id)
	for _, b := range bans {
		if slices.Contains(b.names, use) && b.applies(file) {
			tp.report(id, "%s: %s", use, b.instead)
		}
	}
	if isDeterministic(file) && (strings.HasPrefix(use, "math/rand") || strings.HasPrefix(use, "crypto/rand")) {
		tp.report(id, "%s: take it from the log entry: replicas must agree", use)
	}
}

// isAssertion reports whether the message of a panic starts with "bug: ".
func isAssertion(call *ast.CallExpr) bool {
	bug := false
	ast.Inspect(call.Args[0], func(n ast.Node) bool {
		if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
			bug = bug || strings.HasPrefix(strings.Trim(lit.Value, "\"`"), "bug: ")
		}
		return true
	})
	return bug
}

// hasComment reports whether a comment that contains mark is on the line of n or ends on the line
// above.
func (tp *typedPackage) hasComment(file *ast.File, n ast.Node, mark string) bool {
	line := tp.fset.Position(n.Pos()).Line
	return slices.ContainsFunc(file.Comments, func(g *ast.CommentGroup) bool {
		end := tp.fset.Position(g.End()).Line
		return (end == line || end == line-1) && strings.Contains(g.Text(), mark)
	})
}

// checkDeclarations reports init functions and package variables that are inherently mutable.
func (tp *typedPackage) checkDeclarations(file *ast.File) {
	for _, d := range file.Decls {
		switch d := d.(type) {
		case *ast.FuncDecl:
			// gRPC allows a balancer to be registered only during initialization.
			if d.Recv == nil && d.Name.Name == "init" && !registersBalancer(d) {
				tp.report(d, "func init: do it in a constructor")
			}
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				if v, ok := spec.(*ast.ValueSpec); ok && d.Tok == token.VAR {
					tp.checkVariable(d, v)
				}
			}
		}
	}
}

func (tp *typedPackage) checkVariable(d *ast.GenDecl, v *ast.ValueSpec) {
	embedded := func(g *ast.CommentGroup) bool {
		return g != nil && slices.ContainsFunc(g.List, func(l *ast.Comment) bool {
			return strings.HasPrefix(l.Text, "//go:embed")
		})
	}
	for _, id := range v.Names {
		if id.Name == "_" || embedded(d.Doc) || embedded(v.Doc) {
			continue
		}
		typ := tp.info.Defs[id].Type()
		if len(v.Values) == 0 {
			tp.report(id, "package variable %s without a value: put it in a struct", id.Name)
		} else if held := mutableType(typ, nil); held != "" {
			tp.report(id, "package variable %s holds a %s: put it in a struct", id.Name, held)
		}
	}
}

// mutableType returns the name of a lock, atomic or channel type in typ, or "" if there is none.
func mutableType(typ types.Type, seen []types.Type) string {
	if slices.Contains(seen, typ) {
		return ""
	}
	seen = append(seen, typ)
	if named, ok := types.Unalias(typ).(*types.Named); ok && named.Obj().Pkg() != nil {
		switch named.Obj().Pkg().Path() {
		case "sync", "sync/atomic":
			return named.String()
		case "regexp", "errors", "time", "reflect", "text/template", "html/template":
			return "" // These types are effectively immutable.
		}
	}
	switch u := typ.Underlying().(type) {
	case *types.Chan:
		return "channel"
	case *types.Pointer:
		return mutableType(u.Elem(), seen)
	case *types.Struct:
		for field := range u.Fields() {
			if held := mutableType(field.Type(), seen); held != "" {
				return held
			}
		}
	}
	return ""
}

// checkChanges reports package variables that are modified or have their address taken.
func (tp *typedPackage) checkChanges(file *ast.File) {
	changed := func(target ast.Expr) {
		id := tp.base(target)
		if id == nil {
			return
		}
		if v, ok := tp.info.Uses[id].(*types.Var); ok && v.Pkg() != nil && v.Parent() == v.Pkg().Scope() {
			tp.report(id, "package variable %s is changed: put it in a struct", id.Name)
		}
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.AssignStmt:
			for _, l := range n.Lhs {
				changed(l)
			}
		case *ast.IncDecStmt:
			changed(n.X)
		case *ast.UnaryExpr:
			if n.Op == token.AND {
				changed(n.X)
			}
		case *ast.CallExpr:
			id, ok := n.Fun.(*ast.Ident)
			if ok && slices.Contains([]string{"delete", "clear", "copy"}, tp.qualifiedName(id)) {
				changed(n.Args[0])
			}
		}
		return true
	})
}

// base returns the variable that an assignment to e modifies: v for v, v[i], v.f, *v and pkg.v.
func (tp *typedPackage) base(e ast.Expr) *ast.Ident {
	switch e := e.(type) {
	case *ast.Ident:
		return e
	case *ast.IndexExpr:
		return tp.base(e.X)
	case *ast.StarExpr:
		return tp.base(e.X)
	case *ast.ParenExpr:
		return tp.base(e.X)
	case *ast.SliceExpr:
		return tp.base(e.X)
	case *ast.SelectorExpr:
		if id, ok := e.X.(*ast.Ident); ok {
			if _, isPackage := tp.info.Uses[id].(*types.PkgName); isPackage {
				return e.Sel
			}
		}
		return tp.base(e.X)
	}
	return nil
}

// The test file violates every rule. Its "want" comments give the expected findings.
func TestSourceRulesDetectViolations(t *testing.T) {
	const source = "testdata/machine_bad.go"
	fset := token.NewFileSet()
	_, imp := compiled(t, ".", fset)
	c, err := newTypedPackage("graph/internal/state", fset, imp, []string{source})
	if err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(source)
	if err != nil {
		t.Fatal(err)
	}
	findings := c.check()
	for i, line := range strings.Split(string(content), "\n") {
		where := fmt.Sprintf("graph/internal/state/machine_bad.go:%d: ", i+1)
		at := slices.IndexFunc(findings, func(f string) bool { return strings.HasPrefix(f, where) })
		_, want, wanted := strings.Cut(line, "// want: ")
		switch {
		case wanted && at < 0:
			t.Errorf("%snothing found, want %q", where, want)
		case wanted && !strings.Contains(findings[at], want):
			t.Errorf("%q, want %q", findings[at], want)
		case !wanted && at >= 0:
			t.Errorf("unexpected finding: %s", findings[at])
		}
	}
}

// registersBalancer reports whether f consists of one call of balancer.Register.
func registersBalancer(f *ast.FuncDecl) bool {
	if len(f.Body.List) != 1 {
		return false
	}
	statement, ok := f.Body.List[0].(*ast.ExprStmt)
	return ok && strings.HasPrefix(types.ExprString(statement.X), "balancer.Register(")
}

// functionName returns "Func" or "Type.Method".
func functionName(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return f.Name.Name
	}
	recv := f.Recv.List[0].Type
	if star, ok := recv.(*ast.StarExpr); ok {
		recv = star.X
	}
	switch generic := recv.(type) {
	case *ast.IndexExpr:
		recv = generic.X
	case *ast.IndexListExpr:
		recv = generic.X
	}
	return fmt.Sprintf("%s.%s", recv, f.Name.Name)
}
