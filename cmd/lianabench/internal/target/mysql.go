package target

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v6"
	"github.com/go-sql-driver/mysql"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/server/testenv/freeport"
)

type mysqlServer struct {
	name       string
	dir        string // parent of the data directory
	cacheMiB   int
	direct     bool // bypass the file cache
	binary     string
	version    string
	proc       *process
	db         *sql.DB
	statements sync.Map // *sql.Stmt by text
}

// parameters returns server settings that size the cache and sync every commit. The change buffer
// lets an insert skip reading the leaves of the time-ordered indexes. Dedicated log writer threads
// pay off only with many cores. Small pages make a cache miss cheaper. They also need no doublewrite
// buffer on a disk that writes 4 KiB atomically, which is assumed in MySQL's favor. The fill factor
// is that of PostgreSQL. With full index pages, nearly every insert after a load would split two.
// Little background flushing and no spinning leave the cores to the calls.
func (m *mysqlServer) parameters() []string {
	flush := "fsync"
	if m.direct {
		flush = "O_DIRECT"
	}
	return []string{
		"--innodb-flush-log-at-trx-commit=1", fmt.Sprintf("--innodb-buffer-pool-size=%dM", m.cacheMiB),
		"--innodb-flush-method=" + flush, fmt.Sprintf("--innodb-use-native-aio=%t", m.direct),
		fmt.Sprintf("--innodb-redo-log-capacity=%dM", min(4*m.cacheMiB, 1024)),
		"--innodb-change-buffering=all", "--innodb-adaptive-hash-index=on", "--innodb-log-writer-threads=off",
		"--innodb-page-size=4k", "--innodb-doublewrite=off", "--innodb-lru-scan-depth=256",
		"--innodb-fill-factor=90", "--innodb-spin-wait-delay=0", "--innodb-io-capacity=200",
		"--innodb-io-capacity-max=20000",
		"--transaction-isolation=READ-COMMITTED", "--skip-log-bin", "--performance-schema=off",
	}
}

// The tables equal those of PostgreSQL. The indexes are ascending, because the change buffer does not
// support descending ones. Triggers update the counts, so that a like is a single statement.
const (
	mysqlLikes = `CREATE TABLE bench.likes (user_id bigint NOT NULL, note_id bigint NOT NULL,
		created_at bigint NOT NULL, PRIMARY KEY (user_id, note_id));`
	mysqlIndexesAndTriggers = `
ALTER TABLE bench.likes ADD INDEX by_user (user_id, created_at), ADD INDEX by_note (note_id, created_at);
CREATE TRIGGER bench.liked AFTER INSERT ON bench.likes FOR EACH ROW
	INSERT INTO note_counts (note_id, n) VALUES (NEW.note_id, 1) ON DUPLICATE KEY UPDATE n = n + 1;
CREATE TRIGGER bench.unliked AFTER DELETE ON bench.likes FOR EACH ROW
	UPDATE note_counts SET n = n - 1 WHERE note_id = OLD.note_id;`
	mysqlSchema = "CREATE DATABASE bench;" + mysqlLikes + mysqlIndexesAndTriggers + `
CREATE TABLE bench.note_counts (note_id bigint PRIMARY KEY, n bigint NOT NULL,
	favorites bigint NOT NULL DEFAULT 0, views bigint NOT NULL DEFAULT 0);
CREATE PROCEDURE bench.set_like(liker bigint, note bigint, micros bigint, liked bool) BEGIN
	IF liked THEN INSERT IGNORE INTO likes VALUES (liker, note, micros);
	ELSE DELETE FROM likes WHERE user_id = liker AND note_id = note;
	END IF;
	SELECT ROW_COUNT(), coalesce((SELECT n FROM note_counts WHERE note_id = note), 0);
END`
)

// startMySQL starts m, and creates its data directory if there is none.
func startMySQL(ctx context.Context, m *mysqlServer) (Server, error) {
	if err := m.findBinary(ctx); err != nil {
		return nil, err
	}

	_, err := os.Stat(filepath.Join(m.dir, "data"))
	fresh := errors.Is(err, os.ErrNotExist)
	if fresh {
		args := m.args("--initialize-insecure", "--innodb-redo-log-capacity=32M", "--innodb-flush-log-at-trx-commit=0")
		out, err := exec.CommandContext(ctx, m.binary, args...).CombinedOutput()
		if err != nil {
			return nil, fmt.Errorf("initialize MySQL: %w: %s", err, out)
		}
	}

	err = m.Restart(ctx)
	if err == nil && fresh {
		_, err = m.db.ExecContext(ctx, mysqlSchema)
	}
	if err != nil {
		return nil, errors.Join(err, m.Stop())
	}
	return m, nil
}

// findBinary prefers the name that .ci/deps gives to MySQL, because Debian's mysqld is MariaDB.
func (m *mysqlServer) findBinary(ctx context.Context) error {
	for _, name := range []string{"oracle-mysqld", "mysqld"} {
		cmd := exec.CommandContext(ctx, name, "--version")
		out, err := cmd.Output()
		if err != nil || strings.Contains(string(out), "MariaDB") {
			continue
		}
		_, version, _ := strings.Cut(string(out), " Ver ")
		m.version = "MySQL " + firstWords(version, 1)
		m.binary, err = filepath.EvalSymlinks(cmd.Path)
		return err
	}
	return errors.New("MySQL is not installed as oracle-mysqld or mysqld; run .ci/deps")
}

func (m *mysqlServer) args(more ...string) []string {
	args := []string{"--no-defaults", "--datadir=" + filepath.Join(m.dir, "data"), "--tmpdir=" + m.dir}
	if os.Geteuid() == 0 {
		args = append(args, "--user=root")
	}
	return slices.Concat(args, m.parameters(), more)
}

func (m *mysqlServer) Restart(ctx context.Context) (err error) {
	port := strconv.Itoa(freeport.Port())
	m.statements.Clear()

	config := mysql.NewConfig()
	config.User = "root"
	config.Net = "tcp"
	config.Addr = "127.0.0.1:" + port
	config.MultiStatements = true
	config.InterpolateParams = true
	config.CheckConnLiveness = false
	config.Logger = new(mysql.NopLogger)
	connector, err := mysql.NewConnector(config)
	if err != nil {
		return err
	}

	args := m.args("--bind-address=127.0.0.1", "--port="+port, "--socket=", "--mysqlx=off", "--max-connections=300",
		"--local-infile=on", "--secure-file-priv=NULL", "--innodb-buffer-pool-load-at-startup=off")
	if m.proc, err = startProcess(m.binary, args, nil); err != nil {
		return err
	}

	m.db = sql.OpenDB(connector)
	err = Poll(ctx, 50*time.Millisecond, startTimeout, func(ctx context.Context) error {
		if err := m.proc.checkRunning("mysqld"); err != nil {
			return backoff.Permanent(err)
		}
		return m.db.PingContext(ctx)
	})
	return errors.Join(err, m.SetPoolSize(8))
}

// PoolSizes implements Pooler.
func (m *mysqlServer) PoolSizes() []int { return []int{2, 4, 8, 16, 32, 64} }

// SetPoolSize implements Pooler.
func (m *mysqlServer) SetPoolSize(n int) error {
	m.db.SetMaxOpenConns(n)
	m.db.SetMaxIdleConns(n)
	return nil
}

func (m *mysqlServer) Name() string { return m.name }

func (m *mysqlServer) Settings() []string {
	return []string{
		m.version, strings.Join(m.parameters(), " "), "a primary key and two time-ordered indexes",
		fmt.Sprintf("go-sql-driver with prepared statements and a pool of %d", m.db.Stats().MaxOpenConnections),
	}
}

func (m *mysqlServer) PIDs() []int { return []int{m.proc.pid()} }

func (m *mysqlServer) Crash() error {
	err := m.db.Close()
	m.proc.kill()
	return err
}

func (m *mysqlServer) Stop() error {
	if m.proc == nil {
		return nil
	}
	return errors.Join(m.db.Close(), m.proc.stop(syscall.SIGTERM, 5*time.Minute))
}

func (m *mysqlServer) Session(context.Context) (Session, error) { return mysqlSession{m}, nil }

// Load inserts the likes in the order of the primary key, which is fastest and fills the pages. It
// sorts them in memory, at 24 bytes each. The redo log is off until the other indexes are built.
func (m *mysqlServer) Load(ctx context.Context, d Data) error {
	var likes []workload.Edge
	counts := map[uint64]workload.Note{}
	for _, t := range d.Totals {
		counts[t.ID] = workload.Note{Favorites: t.Favorites, Views: t.Views}
	}
	err := d.Likes(func(e workload.Edge) error {
		likes = append(likes, e)
		note := counts[e.Dst]
		note.Likes++
		counts[e.Dst] = note
		return ctx.Err()
	})
	if err != nil {
		return err
	}

	slices.SortFunc(likes, func(a, b workload.Edge) int {
		if a.Src != b.Src {
			return cmp.Compare(a.Src, b.Src)
		}
		return cmp.Compare(a.Dst, b.Dst)
	})

	_, err = m.db.ExecContext(ctx, "ALTER INSTANCE DISABLE INNODB REDO_LOG; DROP TABLE bench.likes;"+mysqlLikes)
	if err != nil {
		return err
	}

	var firstErr error
	var wg sync.WaitGroup
	wg.Go(func() { firstErr = m.loadLikes(ctx, likes[:len(likes)/2]) })
	err = m.loadLikes(ctx, likes[len(likes)/2:])
	wg.Wait()
	if err := errors.Join(firstErr, err); err != nil {
		return err
	}

	var text []byte
	for _, id := range slices.Sorted(maps.Keys(counts)) {
		note := counts[id]
		text = appendRow(text, int64(id), note.Likes, note.Favorites, note.Views)
	}
	if err := m.loadRows(ctx, "note_counts", text, len(counts)); err != nil {
		return err
	}

	_, err = m.db.ExecContext(ctx, "SET innodb_ddl_buffer_size = 1073741824;"+mysqlIndexesAndTriggers+
		"ALTER INSTANCE ENABLE INNODB REDO_LOG; ANALYZE TABLE bench.likes, bench.note_counts")
	return err
}

func (m *mysqlServer) loadLikes(ctx context.Context, likes []workload.Edge) error {
	var text []byte
	for chunk := range slices.Chunk(likes, 200_000) {
		text = text[:0]
		for _, e := range chunk {
			text = appendRow(text, int64(e.Src), int64(e.Dst), e.Time)
		}
		if err := m.loadRows(ctx, "likes", text, len(chunk)); err != nil {
			return err
		}
	}
	return nil
}

// appendRow appends a line in the default format of LOAD DATA.
func appendRow(text []byte, values ...int64) []byte {
	for _, v := range values {
		text = append(strconv.AppendInt(text, v, 10), '\t')
	}
	text[len(text)-1] = '\n'
	return text
}

// loadRows checks the number of rows, because LOAD DATA LOCAL skips bad ones without an error.
func (m *mysqlServer) loadRows(ctx context.Context, table string, text []byte, rows int) error {
	name := rand.Text()
	mysql.RegisterReaderHandler(name, func() io.Reader { return bytes.NewReader(text) })
	defer mysql.DeregisterReaderHandler(name)
	n, err := rowsAffected(m.db.ExecContext(ctx,
		fmt.Sprintf("LOAD DATA LOCAL INFILE 'Reader::%s' INTO TABLE bench.%s CHARACTER SET binary", name, table)))
	if err == nil && n != rows {
		return fmt.Errorf("MySQL loaded %d of %d rows into %s", n, rows, table)
	}
	return err
}
