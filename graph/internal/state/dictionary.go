package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// dictionary assigns internal IDs to the string IDs in the shard's slots, and erases the text of those that
// are unused. An assignment never changes and is not visible as data, so only the change archive reads the records
// of its row in the change log.
type dictionary struct {
	store kv.Reader
	meta  *metadata
	log   *changeLog
	work  *workBudget
	lists *listSet // owns the buffer that makes unwritten IDs visible to readers
}

func (d *dictionary) applyIntern(body []byte) (res codec.InternResult, err error) {
	ids, err := codec.DecodeIntern(body)
	if err != nil {
		return res, err
	}

	d.work.charge(len(ids) * seekWork)
	for _, id := range ids {
		if !d.meta.serves(id.Slot()) || !d.meta.schema.StringIDs(id.Type) {
			break
		}

		v, row, err := codec.FindStringID(id, d.row)
		if err != nil {
			return res, err
		}

		if !row.IsInUse() && !v.IsPlaceholder() {
			d.set(v, codec.StringIDRow(id.Text))
		}
		res.IDs = append(res.IDs, v.ID)
	}

	return res, nil
}

// applySweep retires, revives and erases string IDs. It need not check that a vertex has no data. A retirement loses
// nothing, and each write since then has put the ID back into use, which prevents its erasure.
func (d *dictionary) applySweep(cmd codec.StringIDSweep) error {
	if d.meta.featureLevel < codec.StringIDErasureLevel {
		return nil
	}

	err := d.update(cmd.Retire, func(row codec.StringIDRow) codec.StringIDRow {
		return codec.RetiredStringID(row.Text(), d.meta.clock.Now)
	})
	if err != nil {
		return err
	}

	err = d.update(cmd.Revive, func(row codec.StringIDRow) codec.StringIDRow { return codec.StringIDRow(row.Text()) })
	if err != nil {
		return err
	}

	return d.update(cmd.Erase, func(row codec.StringIDRow) codec.StringIDRow {
		if !row.IsRetired() || row.RetiredAt() > cmd.RetiredBy {
			return row
		}
		return codec.ErasedStringID(row.Text())
	})
}

// update replaces the rows of those vertices that still have their string IDs in this shard.
func (d *dictionary) update(vertices []graph.Vertex, next func(codec.StringIDRow) codec.StringIDRow) error {
	d.work.charge(len(vertices) * seekWork)
	for _, v := range vertices {
		if !d.meta.serves(graph.SlotOf(v)) || !d.meta.schema.StringIDs(v.Type) {
			continue
		}

		old, err := d.row(v)
		if err != nil {
			return err
		}
		if old.Text() == "" {
			continue
		}
		if row := next(old); row != old {
			d.set(v, row)
		}
	}
	return nil
}

func (d *dictionary) set(v graph.Vertex, row codec.StringIDRow) {
	d.lists.unwritten.SetStringID(v, row)
	d.log.appendState(codec.StringIDKey(v), []byte(row))
}

func (d *dictionary) row(v graph.Vertex) (codec.StringIDRow, error) {
	if row, ok := d.lists.unwritten.StringIDs()[v]; ok {
		return row, nil
	}
	return codec.ReadStringIDRow(d.store, v)
}

// stringID returns the string ID of a vertex, or "" if it has none or that has been erased.
func (d *dictionary) stringID(v graph.Vertex) (string, error) {
	row, err := d.row(v)
	return row.Text(), err
}

func (d *dictionary) write(b kv.Batch) error {
	for v, row := range d.lists.unwritten.StringIDs() { // any order: the keys are distinct
		if err := b.Set(codec.StringIDKey(v), []byte(row)); err != nil {
			return err
		}
	}
	return nil
}
