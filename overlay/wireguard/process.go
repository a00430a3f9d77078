package wireguard

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/ipc"

	"nodenet/internal/base/netns"
	"nodenet/overlay/link"
)

// socketName is the name of the process's socket in /run/wireguard, which all network namespaces share.
func socketName() (string, error) {
	var ns unix.Stat_t
	if err := unix.Stat(netns.Current, &ns); err != nil {
		return "", fmt.Errorf("identify the network namespace: %w", err)
	}
	return fmt.Sprintf("nw-%x", ns.Ino), nil
}

// errorLog returns a logger for the library, which reports each lost packet. It logs each kind of error once a minute.
func errorLog(log *slog.Logger) func(format string, a ...any) {
	var mu sync.Mutex
	kinds := map[string]*rate.Sometimes{} // by format, of which the library has a fixed number
	return func(format string, a ...any) {
		mu.Lock()
		defer mu.Unlock()
		if kinds[format] == nil {
			kinds[format] = &rate.Sometimes{Interval: time.Minute}
		}
		kinds[format].Do(func() { log.Warn("wireguard: operation failed", "err", fmt.Sprintf(format, a...)) })
	}
}

// Serve drives the TUN device until ctx ends or the device is deleted. It reads no file: the daemon sends the key and
// the peers. While no process serves the device, it drops all packets.
func Serve(ctx context.Context, log *slog.Logger) error {
	i, err := net.InterfaceByName(link.WireGuardName)
	if err != nil {
		return fmt.Errorf("%w: the daemon creates it after `nodectl encryption on`, and starts this process itself", ErrNoLink)
	}
	name, err := socketName()
	if err != nil {
		return err
	}
	packets, err := openTUN(i.Name, i.MTU)
	if err != nil {
		return fmt.Errorf("open %s: %w", i.Name, err)
	}
	dev := device.NewDevice(packets, resending{newDualStack()},
		&device.Logger{Verbosef: device.DiscardLogf, Errorf: errorLog(log)})
	defer dev.Close()
	if err := dev.Up(); err != nil { // or a port in use would be no error of the request that sets it
		return fmt.Errorf("start WireGuard: %w", err)
	}
	file, err := ipc.UAPIOpen(name)
	if err != nil {
		return fmt.Errorf("open WireGuard's control socket: %w", err)
	}
	defer file.Close()
	control, err := ipc.UAPIListen(name, file)
	if err != nil {
		return fmt.Errorf("open WireGuard's control socket: %w", err)
	}
	defer control.Close()
	failed := make(chan error, 1)
	go func() {
		for {
			c, err := control.Accept()
			if err != nil {
				failed <- fmt.Errorf("WireGuard's control socket is lost: %w", err)
				return
			}
			go dev.IpcHandle(c)
		}
	}()
	log.Info("WireGuard runs in user space", "device", i.Name)
	select {
	case <-ctx.Done():
	case <-dev.Wait():
	case err = <-failed:
	}
	return err
}
