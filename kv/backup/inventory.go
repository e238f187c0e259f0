package backup

import (
	"context"
	"encoding/binary"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/extsort"
)

// inventoryRunBytes is the size of the sort buffer. It holds about 170,000 references and files.
// More than that need a temporary file.
const inventoryRunBytes = 8 << 20

// An inventory matches the blocks that backups reference with the blocks that are stored. It sorts
// both by digest on disk, so its memory does not depend on the size of the repository.
//
// A record's key is the first 24 bytes of the digest. Its data is the other 8 bytes, followed by a
// recordKind and the file's storage class. Its value is the size of the block's file.
type inventory struct {
	repo   *Repository
	sorter *extsort.Sorter
}

type recordKind byte

const (
	kindFile        recordKind = iota // the block is stored
	kindReference                     // a backup uses the block
	kindRequirement                   // like kindReference, but checkRequired fails if the block is missing
)

func (r *Repository) newInventory() *inventory {
	return &inventory{repo: r, sorter: extsort.New("", inventoryRunBytes)}
}

func (v *inventory) close() { v.sorter.Reset() }

func (v *inventory) add(digest Digest, file FileInfo, kind recordKind) error {
	var data [9]byte
	copy(data[:], digest[24:])
	data[8] = byte(kind)
	record := extsort.Record{Value: uint64(file.Size), Data: append(data[:], file.Class...)}
	for i := range record.Key {
		record.Key[i] = binary.BigEndian.Uint64(digest[8*i:])
	}
	return v.sorter.Add(record)
}

func (v *inventory) addFiles(ctx context.Context) error {
	return v.repo.storage.List(ctx, BlocksDir, true, func(name string, info FileInfo) error {
		if digest, ok := parseBlockName(name); ok {
			return v.add(digest, info, kindFile)
		}
		return nil
	})
}

// addBackup adds the index blocks and data blocks of a backup. Unless the backup is required, it skips a damaged
// index block, because no restore can find the data blocks that it listed.
func (v *inventory) addBackup(ctx context.Context, m *Manifest, kind recordKind) error {
	for _, s := range m.Shards {
		for _, index := range s.Index {
			entries, err := v.repo.readIndex(ctx, &index)
			if kind == kindReference && IsDamage(err) {
				continue
			}
			if err != nil {
				return err
			}
			for _, b := range append(entries, index) {
				if err := v.add(b.Digest, FileInfo{Size: b.StoredBytes}, kind); err != nil {
					return err
				}
			}
			if err := ctx.Err(); err != nil {
				return err
			}
		}
	}
	return nil
}

// blockState combines the records of one block. Both arrays are indexed by recordKind.
type blockState struct {
	digest Digest
	has    [3]bool
	size   [3]int64
	class  string // of the file
}

// each calls visit once for each block that is stored or referenced. Digests with the same sort key
// count as one block, so a misnamed file cannot separate a block from its references.
func (v *inventory) each(visit func(blockState) error) error {
	var b blockState
	err := v.sorter.Each(func(record *extsort.Record) error {
		var digest Digest
		for i, word := range record.Key {
			binary.BigEndian.PutUint64(digest[8*i:], word)
		}
		copy(digest[24:], record.Data)

		if [24]byte(digest[:]) != [24]byte(b.digest[:]) && b != (blockState{}) {
			if err := visit(b); err != nil {
				return err
			}
			b = blockState{}
		}

		kind := record.Data[8]
		b.digest, b.has[kind], b.size[kind] = digest, true, int64(record.Value)
		if recordKind(kind) == kindFile {
			b.class = string(record.Data[9:])
		}
		return nil
	})
	if err != nil {
		return err
	}
	if b == (blockState{}) {
		return nil
	}

	return visit(b)
}

// checkRequired returns an error if a required block is missing or archived. The name of a storage class does not
// tell whether its files can be read, because stores use the same names differently. It therefore reads one
// required block of each class.
func (v *inventory) checkRequired(ctx context.Context) error {
	readable := map[string]bool{"": true} // by class
	return v.each(func(b blockState) error {
		if !b.has[kindRequirement] {
			return nil
		}
		if b.size[kindRequirement] != b.size[kindFile] {
			return kv.Corruptionf("block %s/%s is missing or has the wrong size", v.repo.location, blockName(b.digest))
		}
		if readable[b.class] {
			return nil
		}

		readable[b.class] = true
		_, err := v.repo.storage.Read(ctx, blockName(b.digest), maxStored)
		return err
	})
}

// CheckStored returns kv.ErrCorruption unless every block of a backup has a file of the expected size, and
// another error if one is in an archive class. It reads only one data block of each storage class. For a large
// repository, it creates a file in os.TempDir.
func (r *Repository) CheckStored(ctx context.Context, m *Manifest) error {
	v := r.newInventory()
	defer v.close()
	if err := v.addBackup(ctx, m, kindRequirement); err != nil {
		return err
	}
	if err := v.addFiles(ctx); err != nil {
		return err
	}
	return v.checkRequired(ctx)
}
