package tunnel

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"net"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
)

// echo tries a plain route with ICMP echoes from bridge to bridge, which the kernel
// there answers in full size.
func echo(ctx context.Context, w *Way, sizes []int) (got answers) {
	c, err := unfragmented.ListenPacket(ctx, "ip4:icmp", w.From.String())
	if err != nil {
		return got
	}
	defer c.Close()
	began, token := time.Now(), rand.Uint64()
	for i, size := range sizes {
		data := binary.BigEndian.AppendUint64(nil, token)
		if pad := size - 20 - 8 - len(data); pad > 0 {
			data = append(data, make([]byte, pad)...)
		}
		m := icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: int(uint16(token)), Seq: i, Data: data}}
		if b, err := m.Marshal(nil); err == nil {
			_, _ = c.WriteTo(b, &net.IPAddr{IP: w.To.AsSlice()}) // what cannot be sent is lost
		}
	}
	_ = c.SetReadDeadline(began.Add(answerTime))
	defer context.AfterFunc(ctx, func() { c.SetReadDeadline(began) })()
	b := make([]byte, 1<<16)
	for left := len(sizes); left > 0; {
		n, _, err := c.ReadFrom(b)
		if err != nil {
			return got
		}
		m, err := icmp.ParseMessage(1, b[:n])
		if err != nil || m.Type != ipv4.ICMPTypeEchoReply {
			continue
		}
		e, ok := m.Body.(*icmp.Echo)
		if !ok || len(e.Data) < 8 || binary.BigEndian.Uint64(e.Data) != token || e.Seq >= len(sizes) {
			continue
		}
		left--
		if !got.any {
			got.any, got.rtt = true, max(time.Since(began), 1)
		}
		if sizes[e.Seq] == 0 {
			got.small++
		}
		got.largest = max(got.largest, sizes[e.Seq])
	}
	return got
}
