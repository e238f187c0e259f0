package matrix

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
)

// indexSettings lets PostgreSQL build an index with the least CPU time.
const indexSettings = "SET maintenance_work_mem = '512MB'; SET max_parallel_maintenance_workers = 0;"

// A fileImport imports a CSV file of edges. Each call gets a new node or a new table, because a bulk load needs an
// empty type and discards the change log. The answer is an export of all edges.
type fileImport struct {
	*Bench
	relation relation
	bulk     bool
}

func (b *Bench) importCells() (cells []cell) {
	for _, r := range []relation{b.data.likes, b.data.uuidLikes} {
		r.edgeType = "imported_" + r.edgeType
		r.edges = r.edges[:min(len(r.edges), 10*b.data.jobEdges)]

		online := &fileImport{Bench: b, relation: r}
		bulk := &fileImport{Bench: b, relation: r, bulk: true}
		cells = append(cells, online.cell("Online import"), bulk.cell("Bulk import"))
	}
	return cells
}

func (f *fileImport) cell(feature string) cell {
	return cell{
		feature: feature, via: "CLI", size: counted(len(f.relation.edges), "edges of "+f.relation.idUnit()),
		cost: f.commandCPU(), procedure: true, writes: true, unordered: true,
		setup: f.writeFile, prepareLiana: f.startNewNode, preparePeer: f.createTable, liana: f.load, peer: f.copy,
	}
}

func (f *fileImport) path() string { return filepath.Join(f.h.Dir, f.relation.edgeType+".csv") }

func (f *fileImport) writeFile(context.Context) error {
	csv, err := f.relation.csv()
	if err != nil {
		return err
	}
	return os.WriteFile(f.path(), csv.Bytes(), 0o644)
}

func (f *fileImport) startNewNode(ctx context.Context, _ int) error {
	return f.startIdleNode(ctx, "liana-imported", "")
}

func (f *fileImport) load(ctx context.Context, _ int) (answer, error) {
	mode := "online"
	if f.bulk {
		mode = "bulk"
	}

	node := f.newestNode()
	_, err := f.runCommand(nil, f.relation.importCommand(ctx, node, f.path(), mode))
	return afterward(func() (answer, error) { return f.export(ctx, node, &f.relation, "csv", parseCSV) }), err
}

func (f *fileImport) createTable(ctx context.Context, _ int) error {
	statements := "DROP TABLE IF EXISTS " + f.relation.table() + ";" + f.relation.createStatement()
	if !f.bulk {
		statements += fmt.Sprintf(edgeIndexes, f.relation.table())
	}

	_, err := f.postgres.Pool().Exec(ctx, statements)
	return err
}

// copy builds the indexes of a bulk import last, which is PostgreSQL's fastest way to fill an empty table.
func (f *fileImport) copy(ctx context.Context, _ int) (answer, error) {
	file, err := os.Open(f.path())
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()

	statements := f.relation.copyStatement()
	if f.bulk {
		statements += indexSettings + fmt.Sprintf(edgeIndexes, f.relation.table())
	}

	cmd := f.postgres.Psql(ctx, statements)
	cmd.Stdin = file
	_, err = f.runPostgresCommand(nil, cmd)
	return afterward(func() (answer, error) { return f.copyOut(ctx, f.relation.table()) }), err
}
