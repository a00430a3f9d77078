package hostfw

import (
	"encoding/binary"

	"nodenet/internal/base/rtnl"
)

// The flags of struct xt_set_info.
const ipsetInverted, ipsetSource = 1 << 0, 1 << 1

// inIPSet answers for the match set. info begins with a struct xt_set_info: index, dimensions, flags.
func (p sample) inIPSet(info []byte) answer {
	if len(info) < 4 || info[2] != 1 {
		return maybe
	}
	addr := p.to
	if info[3]&ipsetSource != 0 {
		addr = p.from
	}
	in, err := rtnl.InIPSet(binary.NativeEndian.Uint16(info), addr)
	if err != nil { // not a set of addresses
		return maybe
	}
	return answerOf(in).inverted(info[3]&ipsetInverted != 0)
}
