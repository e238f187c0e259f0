package edgelist

// A Buffer is the memory of one open list, and of its head page if that is small. It saves the allocations of a
// reader that opens one list after another. The zero value is ready to use.
type Buffer struct {
	list    List
	head    Page
	encoded [SmallListBytes]byte
}

// Open is like the function Open, but the list is valid only until b is used again. The source may use Space and
// DecodePage for the head page.
func (b *Buffer) Open(src Source) (*List, error) {
	b.head.kind = 0
	head, err := readStoredHead(src)
	if err != nil {
		return nil, err
	}

	if head == nil {
		b.head = Page{kind: kindPacked}
		head = &b.head
	}
	b.list = List{src: src, head: head}
	return &b.list, nil
}

// Space returns an empty slice with room for an encoded page of SmallListBytes.
func (b *Buffer) Space() []byte { return b.encoded[:0] }

// DecodePage is like the function DecodePage, but the page is valid only until b is used again.
func (b *Buffer) DecodePage(encoded []byte) (*Page, error) {
	b.head = Page{}
	return &b.head, b.head.decode(encoded)
}

// HoldsEdges reports whether the properties of the open list's edges may point into b.
func (b *Buffer) HoldsEdges() bool { return b.head.kind != 0 }

// Clear drops the references to the open list.
func (b *Buffer) Clear() { b.list = List{} }
