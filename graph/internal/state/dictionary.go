package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// dictionary assigns internal IDs to the string IDs in the shard's slots. An assignment never
// changes and is not visible as data, so only the change archive reads its record in the change log.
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

		v, found, err := id.Probe(d.stringID)
		if err != nil {
			return res, err
		}

		if !found && !v.IsPlaceholder() {
			d.lists.unwritten.SetStringID(v, id.Text)
			d.log.appendState(codec.StringIDKey(v), []byte(id.Text))
		}
		res.IDs = append(res.IDs, v.ID)
	}

	return res, nil
}

func (d *dictionary) stringID(v graph.Vertex) (string, error) {
	if text, ok := d.lists.unwritten.StringIDs()[v]; ok {
		return text, nil
	}
	return codec.ReadStringID(d.store, v)
}

func (d *dictionary) write(b kv.Batch) error {
	for v, text := range d.lists.unwritten.StringIDs() { // any order: the keys are distinct
		if err := b.Set(codec.StringIDKey(v), []byte(text)); err != nil {
			return err
		}
	}
	return nil
}
