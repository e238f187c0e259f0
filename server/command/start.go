package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/grpclog"

	"github.com/lianadb/liana/server"
	"github.com/lianadb/liana/server/node"
)

// errForcedStop means that the shutdown was not graceful. The reason has already been logged.
var errForcedStop = errors.New("forced stop")

// duplicateSignalPeriod is the time within which two signals count as one. A signal can arrive
// twice because programs such as timeout(1) send it to both the process and its process group.
const duplicateSignalPeriod = 50 * time.Millisecond

func newStartCommand(host node.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "start",
		Short: "Start the node and run until SIGINT or SIGTERM",
		Long: `Start the node. It prints "liana ready" to standard output when it can serve
requests, and logs to standard error. On SIGINT or SIGTERM it finishes in-flight
requests, transfers its leaderships and exits. A second signal exits
immediately. Acknowledged writes are safe in both cases. A node that is only a
gateway also leaves the node list when it stops.

An empty node creates a cluster by itself only if it is standalone. With --join,
--replication 3 or --await-init, it joins a cluster, or prints "liana empty" and
waits for "liana cluster init" or "liana restore". The nodes of a new cluster
then print "liana waiting" until every shard has all its replicas.

Exit codes: 0 graceful shutdown; 1 failure; 2 invalid flags or configuration;
3 forced shutdown.`,
		Example: `  lianad start
  lianad start --data-dir /var/lib/liana --memory 8GiB --grpc-addr 127.0.0.1:0 --log-format json
  lianad start --config tls.yaml --peer-addr db1:7403 --replication 3 --join db1:7403,db2:7403,db3:7403
  lianad start --config tls.yaml --peer-addr web1:7403 --roles gateway --join db1:7403,db2:7403,db3:7403`,
		Args: noArguments,
	}
	return withConfig(cmd, startDefaults(), func(cfg node.Config) error {
		signals := make(chan os.Signal, 2)
		signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
		defer signal.Stop(signals)

		log := node.NewLogger(cfg, cmd.ErrOrStderr())
		cfg.Host = processHost(host, log)
		redis.SetLogger(libraryLog{log})
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, libraryLog{log}))
		budget := cfg.MemoryBudget()
		log.Info("memory budget", "memory", budget.Total)
		defer budget.TuneGC()()

		// A file that "lianad config" wrote outside a container has loopback addresses.
		if server.IsLoopback(cfg.GRPCAddr) && !server.IsLoopback(startDefaults().GRPCAddr) {
			log.Warn("clients outside this container cannot connect; "+
				"remove grpc_addr, http_addr and resp_addr from the flags and the file", "grpc_addr", cfg.GRPCAddr)
		}

		return supervise(cfg.StopTimeout, signals, log, func(ctx context.Context, stopping func()) error {
			return runNode(ctx, stopping, cfg, cmd.OutOrStdout())
		})
	})
}

// processHost adds this process's logger and fatal error handler to host.
func processHost(host node.Host, log *slog.Logger) node.Host {
	host.Logger = log
	host.OnFatal = func(err error) {
		log.Error("exiting after a fatal storage error", "error", err)
		os.Exit(exitFailed)
	}
	return host
}

// supervise runs task and cancels its context on the first signal. If task begins to shut down without a
// signal, it must call stopping. Once shutdown has begun, supervise waits only until the timeout or another
// signal, because task can block forever while opening or closing a store on a full disk.
func supervise(timeout time.Duration, signals <-chan os.Signal, log *slog.Logger,
	task func(ctx context.Context, stopping func()) error,
) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	done := make(chan error, 1)
	go func() {
		defer cancel()
		done <- task(ctx, cancel)
	}()

	select {
	case s := <-signals:
		log.Info("stopping", "signal", s.String())
		cancel()
	case <-ctx.Done():
	}

	start := time.Now()
	deadline := time.After(timeout)
	for {
		select {
		case err := <-done:
			if err == nil {
				log.Info("stopped")
			}
			return err

		case s := <-signals:
			if time.Since(start) >= duplicateSignalPeriod {
				log.Warn("exiting immediately", "signal", s.String())
				return errForcedStop
			}

		case <-deadline:
			log.Error("exiting because the shutdown timed out", "stop_timeout", timeout)
			return errForcedStop
		}
	}
}

// runNode runs a node until it fails or ctx is canceled.
func runNode(ctx context.Context, stopping func(), cfg node.Config, stdout io.Writer) error {
	unlessCanceled := func(err error) error {
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			return nil
		}
		return err
	}

	cfg.Host.OnEmpty = func(info node.Info) { printStatus(stdout, "empty", info) }
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return unlessCanceled(err)
	}

	// Errors from WaitJoined and WaitReady can be ignored, because n.Wait returns them below.
	if bootstrapping, _ := n.WaitJoined(ctx); bootstrapping {
		printStatus(stdout, "waiting", n.Info())
	}
	if n.WaitReady(ctx) == nil {
		printStatus(stdout, "ready", n.Info())
		printHints(stdout, n.Info(), cfg.TLS.Cert != "")
	}

	failure := unlessCanceled(n.Wait(ctx))
	stopping()
	if err = n.Close(); failure == nil && errors.Is(err, node.ErrRequestsAborted) {
		cfg.Host.Logger.Warn("stopped", "error", err)
		return errForcedStop
	}
	return errors.Join(failure, err)
}

// printStatus prints the startup line that scripts parse.
func printStatus(w io.Writer, state string, info node.Info) {
	dir := cmp.Or(info.DataDir, "none")
	if strings.ContainsFunc(dir, unicode.IsSpace) {
		dir = strconv.Quote(dir)
	}
	fmt.Fprintf(w, "liana %s grpc=%s http=%s resp=%s peer=%s data-dir=%s shards=%d pid=%d\n",
		state, info.GRPCAddr, info.HTTPAddr, info.RESPAddr, cmp.Or(info.PeerAddr, "off"), dir, info.InitialShards,
		os.Getpid())
}

// printHints prints getting-started tips if w is a terminal.
func printHints(w io.Writer, info node.Info, useTLS bool) {
	f, ok := w.(*os.File)
	if !ok {
		return
	}
	if stat, err := f.Stat(); err != nil || stat.Mode()&os.ModeCharDevice == 0 {
		return
	}

	info.GRPCAddr, info.HTTPAddr = dialAddr(info.GRPCAddr), dialAddr(info.HTTPAddr)
	if useTLS {
		fmt.Fprintf(w, "\n  Console: https://%s/console/\n", info.HTTPAddr)
		return
	}

	if cli := findCLI(); cli != "" {
		addrFlag := ""
		if info.GRPCAddr != node.DefaultConfig().GRPCAddr {
			addrFlag = " --addr " + info.GRPCAddr
		}
		fmt.Fprintf(w, `
  Try:     %[1]s edge add user:42 like note:7%[2]s
           %[1]s edge list note:7 liked_by%[2]s`, cli, addrFlag)
	}
	fmt.Fprintf(w, "\n  Console: http://%s/console/\n", info.HTTPAddr)
}

// dialAddr replaces the wildcard in a listen address with the loopback address, which a browser can open.
func dialAddr(addr string) string {
	if host, port, _ := net.SplitHostPort(addr); net.ParseIP(host).IsUnspecified() {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return addr
}

// findCLI returns the name by which the user can run the liana command, or "" if there is none. "make run" starts
// the server before it has compiled that command.
func findCLI() string {
	dir, _ := filepath.Split(os.Args[0])
	for _, name := range []string{dir + "liana", "liana"} {
		if _, err := exec.LookPath(name); err == nil {
			return name
		}
	}
	return ""
}

// libraryLog logs the messages of gRPC and go-redis at debug level. Those messages report broken
// connections, and the node already has its own logs and metrics for the resulting failures.
type libraryLog struct{ log *slog.Logger }

func (l libraryLog) Write(line []byte) (int, error) {
	l.log.Debug("grpc", "message", strings.TrimSpace(string(line)))
	return len(line), nil
}

func (l libraryLog) Printf(_ context.Context, format string, args ...any) {
	l.log.Debug("redis client", "message", fmt.Sprintf(format, args...))
}
