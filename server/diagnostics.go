package server

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"runtime/pprof"
	"time"

	"github.com/prometheus/common/expfmt"
	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/kv/wait"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	"github.com/lianadb/liana/server/auth"
)

// diagnostics returns this node's files for a debug bundle. A file that fails does not affect the others.
// The command line and the environment are left out, because they can contain secrets.
func (s *Server) diagnostics(ctx context.Context, a *Attachment, cpu time.Duration) []*toolsv1.DiagnosticFile {
	files := []*toolsv1.DiagnosticFile{
		diagnosticFile("config.yaml", func(w io.Writer) error { return writeConfig(w, a.Config) }),
		diagnosticFile("replicas.json", func(w io.Writer) error {
			return json.NewEncoder(w).Encode(a.Backend.Status())
		}),
		diagnosticFile("metrics.txt", s.writeMetrics),
		// This format groups equal stacks and omits the arguments of functions.
		diagnosticFile("goroutines.txt", func(w io.Writer) error { return pprof.Lookup("goroutine").WriteTo(w, 1) }),
		diagnosticFile("heap.pprof", pprof.WriteHeapProfile),
	}
	if cpu > 0 {
		files = append(files, diagnosticFile("cpu.pprof", func(w io.Writer) error { return s.profileCPU(ctx, w, cpu) }))
	}
	return files
}

func diagnosticFile(name string, write func(io.Writer) error) *toolsv1.DiagnosticFile {
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	if err := errors.Join(write(w), w.Close()); err != nil {
		return &toolsv1.DiagnosticFile{Name: name, Error: err.Error()}
	}
	return &toolsv1.DiagnosticFile{Name: name, GzipData: compressed.Bytes()}
}

// writeConfig also removes secrets that were put into a setting by mistake.
func writeConfig(w io.Writer, config any) error {
	text, err := yaml.Marshal(config)
	if err != nil {
		return err
	}
	_, err = io.WriteString(w, auth.Redact(string(text)))
	return err
}

func (s *Server) writeMetrics(w io.Writer) error {
	families, err := s.registry.Gather()
	if err != nil {
		return err
	}
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(w, family); err != nil {
			return err
		}
	}
	return nil
}

// profileCPU fails if another profile is running. It does not delay a shutdown.
func (s *Server) profileCPU(ctx context.Context, w io.Writer, length time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.interceptor.stopping, cancel)()
	if err := pprof.StartCPUProfile(w); err != nil {
		return err
	}
	defer pprof.StopCPUProfile()
	return wait.Sleep(ctx, length)
}
