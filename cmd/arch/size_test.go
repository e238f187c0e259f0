package arch

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"go/types"
	"path"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	maxFileLines     = 600
	maxFunctionLines = 70
	maxFields        = 35
	maxLineWidth     = 120
)

// isTestCode reports whether a file is a test or part of a test support package such as kv/kvtest.
func isTestCode(file string) bool {
	return strings.HasSuffix(file, "_test.go") || strings.HasSuffix(path.Dir(file), "test")
}

func TestFilesAreShort(t *testing.T) {
	sourceFiles(t, func(file string, content []byte) {
		if !strings.HasSuffix(file, ".go") || isTestCode(file) {
			return
		}
		if n := bytes.Count(content, []byte("\n")); n > maxFileLines {
			t.Errorf("%s has %d lines, the limit is %d", file, n, maxFileLines)
		}
	})
}

// A tab counts as four columns. Generated code and raw strings, such as SQL, are exempt.
func TestLinesAreShort(t *testing.T) {
	sourceFiles(t, func(file string, content []byte) {
		if !strings.HasSuffix(file, ".go") || strings.Contains(file, ".pb.") {
			return
		}
		fset, exempt := token.NewFileSet(), map[int]bool{}
		var s scanner.Scanner
		s.Init(fset.AddFile(file, -1, len(content)), content, nil, 0)
		for pos, tok, text := s.Scan(); tok != token.EOF; pos, tok, text = s.Scan() {
			if tok == token.STRING && text[0] == '`' {
				for i := range strings.Count(text, "\n") + 1 {
					exempt[fset.Position(pos).Line+i] = true
				}
			}
		}
		for i, line := range strings.Split(string(content), "\n") {
			if n := utf8.RuneCountInString(line) + 3*strings.Count(line, "\t"); n > maxLineWidth && !exempt[i+1] {
				t.Errorf("%s:%d has %d columns, the limit is %d", file, i+1, n, maxLineWidth)
			}
		}
	})
}

func TestFunctionsAreShort(t *testing.T) {
	sourceFiles(t, func(file string, content []byte) {
		if !strings.HasSuffix(file, ".go") || isTestCode(file) {
			return
		}
		fset := token.NewFileSet()
		parsed, err := parser.ParseFile(fset, file, content, parser.SkipObjectResolution)
		if err != nil {
			t.Error(err)
			return
		}
		for _, d := range parsed.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			lines := fset.Position(f.End()).Line - fset.Position(f.Pos()).Line + 1
			if lines > maxFunctionLines {
				t.Errorf("%s: %s has %d lines, the limit is %d", file, functionName(f), lines, maxFunctionLines)
			}
		}
	})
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

func TestStructsAreSmall(t *testing.T) {
	for _, c := range typeCheck(t) {
		for _, obj := range c.info.Defs {
			if _, ok := obj.(*types.TypeName); !ok {
				continue
			}
			if s, ok := obj.Type().Underlying().(*types.Struct); ok && s.NumFields() > maxFields {
				t.Errorf("%s has %d fields, the limit is %d", obj.Type(), s.NumFields(), maxFields)
			}
		}
	}
}
