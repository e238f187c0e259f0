package edgelist

// Encoder converts small lists to bytes, which take much less memory than a Page. The zero value
// is ready to use.
type Encoder struct {
	rows table
	buf  []byte
}

// EncodeSmall encodes p in the form that DecodePage reads. It returns nil if p is not an entire
// list, or if the encoding might exceed maxBytes. The result is valid until the next call and must
// not be modified.
func (e *Encoder) EncodeSmall(p *Page, maxBytes int) []byte {
	switch {
	case p.kind != kindPacked || p.sizeBound() > maxBytes:
		return nil
	case len(p.buf) <= maxBytes && p.matchesEncoding():
		return p.buf
	}
	e.rows.reset(p.kind)
	p.appendRows(&e.rows)
	e.buf = appendPage(e.buf[:0], p.weight, p.version, &e.rows)
	return e.buf
}

// matchesEncoding reports whether p, which must have kindPacked, is unchanged since it was decoded.
func (p *Page) matchesEncoding() bool {
	if len(p.deltas) > 0 || len(p.buf) == 0 {
		return false
	}
	r := reader{buf: p.buf, off: 1}
	weight := 0
	if p.buf[0]&flagWeight != 0 {
		weight = clampWeight(r.uvarint())
	}
	return weight == p.weight && r.uvarint() == p.version
}
