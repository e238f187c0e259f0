package backup

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"

	"github.com/klauspost/compress/zstd"

	"github.com/lianadb/liana/kv"
)

// Digest is the SHA-256 of a block's uncompressed content. It is also the block's file name.
type Digest [sha256.Size]byte

// DigestOf returns the digest of content.
func DigestOf(content []byte) Digest { return sha256.Sum256(content) }

func (d Digest) String() string { return hex.EncodeToString(d[:]) }

// MarshalText implements encoding.TextMarshaler.
func (d Digest) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Digest) UnmarshalText(text []byte) error {
	if hex.DecodedLen(len(text)) != len(d) {
		return fmt.Errorf("digest has %d characters, expected 64", len(text))
	}
	_, err := hex.Decode(d[:], text)
	return err
}

const (
	blockMagic      = "LIANABLK"
	blockFormat     = 1
	blockHeaderSize = len(blockMagic) + 1 + 4
	crcSize         = 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// blockCodec compresses and decompresses blocks. It is safe for concurrent use.
type blockCodec struct {
	encoder *zstd.Encoder
	decoder *zstd.Decoder
}

func newBlockCodec() (*blockCodec, error) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		return nil, err
	}
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxContent))
	return &blockCodec{encoder, decoder}, err
}

func (c *blockCodec) encode(content []byte) []byte {
	b := make([]byte, 0, blockHeaderSize+len(content)/2+crcSize)
	b = append(append(b, blockMagic...), blockFormat)
	b = binary.BigEndian.AppendUint32(b, uint32(len(content)))
	b = c.encoder.EncodeAll(content, b)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// decode verifies a block file and returns its uncompressed content.
func (c *blockCodec) decode(file []byte) ([]byte, error) {
	if len(file) < blockHeaderSize+crcSize || string(file[:len(blockMagic)]) != blockMagic {
		return nil, kv.Corruptionf("file of %d bytes is not a backup block", len(file))
	}

	body := file[:len(file)-crcSize]
	sum := binary.BigEndian.Uint32(file[len(file)-crcSize:])
	if crc32.Checksum(body, castagnoli) != sum {
		return nil, kv.Corruptionf("block checksum mismatch")
	}
	if f := file[len(blockMagic)]; f != blockFormat {
		return nil, formatError(f, blockFormat)
	}

	n := binary.BigEndian.Uint32(file[blockHeaderSize-4:])
	if n > maxContent {
		return nil, kv.Corruptionf("block content is too large (%d bytes)", n)
	}

	content, err := c.decoder.DecodeAll(body[blockHeaderSize:], make([]byte, 0, min(int(n), 64*len(file))))
	if err != nil {
		return nil, kv.Corruptionf("%w", err)
	}
	if len(content) != int(n) {
		return nil, kv.Corruptionf("decompressed block size is %d bytes, expected %d", len(content), n)
	}

	return content, nil
}
