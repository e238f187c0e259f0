package rediscache

import (
	"crypto/sha1"
	_ "embed" // the scripts
	"encoding/hex"
)

var (
	//go:embed scripts/common.lua
	luaCommon string
	//go:embed scripts/push.lua
	luaPush string
	//go:embed scripts/fill.lua
	luaFill string
	//go:embed scripts/init.lua
	luaInit string
	//go:embed scripts/reset.lua
	luaReset string
)

// script identifies a Lua script.
type script uint8

const (
	scriptNone script = iota
	scriptPush
	scriptFill
	scriptInit
	scriptReset
	numScripts
)

func (s script) String() string {
	return [...]string{"mget", "push", "fill", "init", "reset"}[s]
}

func (s script) source() string {
	return [...]string{
		"", luaCommon + luaPush, luaCommon + luaFill, luaInit, luaReset,
	}[s]
}

func (s script) sha() string {
	sum := sha1.Sum([]byte(s.source()))
	return hex.EncodeToString(sum[:])
}
