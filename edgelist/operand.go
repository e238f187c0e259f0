package edgelist

import (
	"bytes"
	"encoding/binary"
	"slices"
)

// operand is a parsed merge operand.
type operand struct {
	kind    kind
	weight  int
	version uint64
	puts    block
	drops   block // keys to delete
}

// appendOperand appends to dst a merge operand that writes the rows in puts and deletes the keys in drops.
func appendOperand(dst []byte, k kind, weight int, version uint64, puts, drops *table) []byte {
	propBytes := puts.propsLen()
	first := byte(k) | flagOperand
	if propBytes > 0 {
		first |= flagProps
	}
	hasWeight := weight != max(1, puts.n+drops.n)
	if hasWeight {
		first |= flagWeight
	}

	dst = append(dst, first)
	if hasWeight {
		dst = binary.AppendUvarint(dst, uint64(weight))
	}
	if k == kindPacked {
		dst = binary.AppendUvarint(dst, version)
	}

	dst = puts.appendTo(dst, k.columns())
	if propBytes > 0 {
		dst = puts.appendPropsTo(dst)
	}
	return drops.appendTo(dst, k.keyColumns())
}

func decodeOperand(b []byte) (op operand, err error) {
	if !IsOperand(b) || len(b) > maxEncodedBytes {
		return op, corruptf("value of %d bytes is not a merge operand", len(b))
	}

	op.kind = kind(b[0] & kindMask)
	props := b[0]&flagProps != 0
	known := op.kind.columns() != "" && op.kind == op.kind.operandKind()
	misplacedProps := props && !op.kind.hasProps()
	if !known || misplacedProps {
		return op, corruptf("invalid operand header %#x", b[0])
	}

	r := reader{buf: b, off: 1}
	if b[0]&flagWeight != 0 {
		op.weight = clampWeight(r.uvarint())
	}
	if op.kind == kindPacked {
		op.version = r.uvarint()
	}
	if r.failed {
		return op, corruptf("truncated operand header")
	}

	keys := op.kind.keyColumns()
	if op.puts, err = r.readBlock(op.kind.columns(), keys, props); err != nil {
		return op, err
	}
	if op.drops, err = r.readBlock(keys, keys, false); err != nil {
		return op, err
	}
	if r.failed || r.off != len(b) {
		return op, corruptf("operand of kind %d has %d bytes, expected %d", op.kind, len(b), r.off)
	}

	if b[0]&flagWeight == 0 {
		op.weight = max(1, op.puts.n+op.drops.n)
	}
	return op, nil
}

// edit refers to one row write or deletion in a sequence of merge operands.
type edit struct {
	key  Key
	op   int32
	row  int32
	drop bool
}

// edits is the combined effect of a page's merge operands: the newest write or deletion of each
// key, in key order.
type edits struct {
	kind    kind
	weight  int
	version uint64
	ops     []operand
	list    []edit
}

// decode sets e to the combined changes of the merge operands, which are ordered oldest first.
// There must be at least one operand.
func (e *edits) decode(operands [][]byte) error {
	*e = edits{ops: slices.Grow(e.ops[:0], len(operands)), list: e.list[:0]}
	for i, b := range operands {
		op, err := decodeOperand(b)
		if err != nil {
			return err
		}
		if i > 0 && op.kind != e.kind {
			return corruptf("operand %d has kind %d, but earlier operands have kind %d", i, op.kind, e.kind)
		}
		e.ops = append(e.ops, op)
		e.kind = op.kind
		e.version = op.version
		e.weight = min(e.weight+op.weight, 1<<30)
		e.add(int32(i), &op.drops, true)
		e.add(int32(i), &op.puts, false)
	}
	return e.sort()
}

func (e *edits) add(op int32, b *block, drop bool) {
	o := e.kind.order()
	for i := range b.n {
		e.list = append(e.list, edit{key: b.keyAt(o, i), op: op, row: int32(i), drop: drop})
	}
}

// sort orders the edits by key and keeps only the newest edit for each key.
func (e *edits) sort() error {
	o := e.kind.order()
	slices.SortFunc(e.list, func(a, b edit) int {
		if c := o.compare(a.key, b.key); c != 0 {
			return c
		}
		return int(a.op - b.op)
	})

	keep := e.list[:0]
	for i, c := range e.list {
		if i+1 < len(e.list) && o.compare(c.key, e.list[i+1].key) == 0 {
			if c.op == e.list[i+1].op {
				return corruptf("operand has duplicate key (id %d, time %d)", c.key.ID, c.key.Time)
			}
			continue
		}
		keep = append(keep, c)
	}
	e.list = keep
	return nil
}

// rowOf returns the row that c inserts or updates.
func (e *edits) rowOf(c *edit) row { return e.ops[c.op].puts.rowAt(int(c.row)) }

// Combine turns the merge operands of one page, given oldest first, into a single equivalent
// operand. The result has no more entries than the inputs, and each entry takes at most 28 bytes
// plus its properties. Combine returns ErrCorrupt for a malformed operand.
func (s *Scratch) Combine(operands [][]byte) ([]byte, error) {
	if len(operands) == 0 {
		return nil, corruptf("no merge operands to combine")
	}

	all := &s.edits
	if err := all.decode(operands); err != nil {
		return nil, err
	}

	puts := &s.puts
	drops := &s.drops
	puts.reset(all.kind)
	drops.reset(all.kind)
	for i := range all.list {
		if c := &all.list[i]; c.drop {
			drops.appendKey(c.key)
		} else {
			r := all.rowOf(c)
			puts.append(&r)
		}
	}

	s.buf = appendOperand(s.buf[:0], all.kind, all.weight, all.version, puts, drops)
	return bytes.Clone(s.buf), nil
}

// Fold applies merge operands, oldest first, to the encoded page base and returns the new page. A nil base
// is an empty page. The result is the same whether or not some operands were first joined by Combine. Fold
// returns ErrCorrupt if an input is malformed or the inputs are for different kinds of page.
func (s *Scratch) Fold(base []byte, operands [][]byte) ([]byte, error) {
	var p Page
	if base != nil {
		if err := p.decode(base); err != nil {
			return nil, err
		}
	}
	if len(operands) == 0 {
		if base == nil {
			return nil, corruptf("Fold was called with neither a page nor merge operands")
		}
		return bytes.Clone(base), nil
	}

	all := &s.edits
	if err := all.decode(operands); err != nil {
		return nil, err
	}
	if base == nil {
		p.kind = all.kind
	}
	if all.kind != p.kind.operandKind() {
		return nil, corruptf("cannot apply an operand of kind %d to a page of kind %d", all.kind, p.kind)
	}

	t := &s.rows
	t.reset(p.kind)
	all.apply(&p.block, t)
	if i, ok := t.sorted(); !ok {
		return nil, corruptf("entries %d and %d are out of order", i-1, i)
	}

	weight := min(p.weight+all.weight, 1<<30)
	s.buf = appendPage(s.buf[:0], weight, all.version, t)
	s.buf = p.tree.append(s.buf)
	return bytes.Clone(s.buf), nil
}

// apply merges the rows of b with the edits and appends the result to t.
func (e *edits) apply(b *block, t *table) {
	o := e.kind.order()
	i := 0
	for n := range e.list {
		c := &e.list[n]
		j := max(i, b.lowerBound(o, c.key)) // max keeps j from moving backward if b is corrupt and unsorted.
		t.appendBlock(b, i, j)
		i = j
		if i < b.n && o.compare(b.keyAt(o, i), c.key) == 0 {
			i++
		}
		if !c.drop {
			r := e.rowOf(c)
			t.append(&r)
		}
	}
	t.appendBlock(b, i, b.n)
}
