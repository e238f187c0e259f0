package admin

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// NewDebugCommand returns the command "liana debug".
func NewDebugCommand(env *cli.Env) *cobra.Command {
	var cpuSeconds uint32
	cmd := &cobra.Command{
		Use:   "bundle FILE",
		Short: "Collect status, metrics, profiles and configuration from all nodes",
		Long: `Write a zip file with the cluster's status, schema and recent activity, and with the
configuration, replica states, metrics and profiles of each node. The command needs an admin
key and the address of any one node.

The file contains no secrets and no edges. It does contain addresses, paths and the names of API
keys. If a part cannot be collected, the command writes the rest, lists the missing parts in
errors.txt and exits with code 1.`,
		Example: "  liana debug bundle liana-debug.zip\n  liana debug bundle - > liana-debug.zip",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runDebugBundle(cmd.Context(), env, args[0], cpuSeconds)
		},
	}
	cmd.Flags().Uint32Var(&cpuSeconds, "cpu-seconds", 5, "length of each node's CPU profile; 0 omits it")
	return cmdutil.NewGroup("debug", "Collect information for troubleshooting", cmd)
}

func runDebugBundle(ctx context.Context, env *cli.Env, path string, cpuSeconds uint32) error {
	env.Conn.Timeout += time.Duration(cpuSeconds) * time.Second
	b := &bundle{files: map[string][]byte{}}
	if err := b.collect(ctx, env, cpuSeconds); err != nil {
		return err
	}

	slices.Sort(b.missing)
	missing := strings.Join(b.missing, "\n")
	if missing != "" {
		b.files["errors.txt"] = []byte(missing + "\n")
	}

	var err error
	if path == "-" {
		err = b.writeZip(env.Stdout)
	} else {
		err = cli.WriteFileAtomic(path, 0o644, b.writeZip)
	}
	if err != nil {
		return err
	}

	if missing != "" {
		return fmt.Errorf("the bundle was written, but it lacks these parts:\n%s", missing)
	}
	env.Logf("wrote a bundle of %s", cli.Plural(len(b.files), "file"))
	return nil
}

// bundle holds the files of a debug bundle. Its add methods are safe for concurrent use.
type bundle struct {
	mu      sync.Mutex
	files   map[string][]byte
	missing []string // the name and the error of each part that could not be collected
}

// maxBundleCalls is the number of nodes that are profiled at the same time.
const maxBundleCalls = 32

// collect fails only if the key is rejected or nothing is available, because a bundle is needed most when
// a part of the cluster is down.
func (b *bundle) collect(ctx context.Context, env *cli.Env, cpuSeconds uint32) error {
	cluster, clusterErr := getCluster(ctx, env)
	b.addMessage("cluster.json", cluster, clusterErr)

	var calls errgroup.Group
	calls.SetLimit(maxBundleCalls)
	calls.Go(func() error {
		schema, err := env.Admin().GetSchema(ctx, &lianav1.GetSchemaRequest{})
		b.add("schema.yaml", []byte(schema.GetYaml()), err)
		activity, err := env.Activity().GetActivity(ctx, &toolsv1.GetActivityRequest{Minutes: 60}, largeResponse)
		b.addMessage("activity.json", activity, err)
		return nil
	})

	if clusterErr != nil {
		calls.Go(func() error { return b.addNode(ctx, env, "nodes/responding", "", cpuSeconds) })
	}
	for _, n := range cluster.GetNodes() {
		if n.GetState() != "removed" {
			calls.Go(func() error { return b.addNode(ctx, env, "nodes/"+n.GetId(), n.GetId(), cpuSeconds) })
		}
	}

	if err := calls.Wait(); err != nil {
		return err
	}
	if len(b.files) == 0 {
		return clusterErr
	}
	return ctx.Err()
}

var largeResponse = grpc.MaxCallRecvMsgSize(64 << 20)

// addNode adds the files of a node under dir. It returns an error only if the key lacks permission.
func (b *bundle) addNode(ctx context.Context, env *cli.Env, dir, node string, cpuSeconds uint32) error {
	req := &toolsv1.GetDiagnosticsRequest{Node: node, CpuSeconds: cpuSeconds}
	resp, err := env.Activity().GetDiagnostics(ctx, req, largeResponse)
	if status.Code(err) == codes.PermissionDenied {
		return err
	}
	if err != nil {
		b.add(dir, nil, err)
	}
	for _, f := range resp.GetFiles() {
		data, err := readDiagnosticFile(f)
		b.add(dir+"/"+f.GetName(), data, err)
	}
	return nil
}

func readDiagnosticFile(f *toolsv1.DiagnosticFile) ([]byte, error) {
	if f.GetError() != "" {
		return nil, errors.New(f.GetError())
	}
	r, err := gzip.NewReader(bytes.NewReader(f.GetGzipData()))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

func (b *bundle) addMessage(name string, m proto.Message, err error) {
	var data []byte
	if err == nil {
		data, err = cli.MarshalJSON(m)
	}
	b.add(name, data, err)
}

// add adds a file, or records it as missing if err is not nil.
func (b *bundle) add(name string, data []byte, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !filepath.IsLocal(name) {
		err = errors.New("the server sent a name that leads out of the bundle")
	}
	if err != nil {
		b.missing = append(b.missing, name+": "+status.Convert(err).Message())
		return
	}
	b.files[name] = data
}

func (b *bundle) writeZip(w io.Writer) error {
	archive := zip.NewWriter(w)
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		f, err := archive.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Deflate, Modified: time.Now()})
		if err != nil {
			return err
		}
		if _, err := f.Write(b.files[name]); err != nil {
			return err
		}
	}
	return archive.Close()
}
