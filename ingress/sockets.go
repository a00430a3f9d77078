package ingress

import (
	"fmt"
	"net"
)

// SocketName is the name under which the Keeper has the socket of a port.
func SocketName(port uint16) string { return fmt.Sprintf("tcp-%d", port) }

// Listen opens a port on all addresses of the host.
func Listen(port uint16) (net.Listener, error) { return net.Listen("tcp", fmt.Sprintf(":%d", port)) }

// Open returns the socket that the previous process left for a port, in which connections wait. If there is none,
// it opens one and gives it to the Keeper. It needs a Logger.
func (o *Options) Open(port uint16) (net.Listener, error) {
	name := SocketName(port)
	if f := o.Keeper.Take(name); f != nil {
		ln, err := net.FileListener(f)
		f.Close()
		if err == nil {
			return ln, nil
		}
		o.Logger.Warn("socket of the previous process is not used", "port", port, "err", err)
		o.Keeper.Drop(name)
	}
	listen := o.Listen
	if listen == nil {
		listen = Listen
	}
	ln, err := listen(port)
	if err != nil {
		return nil, err
	}
	if err := o.Keeper.Keep(name, ln); err != nil {
		o.Logger.Warn("connections that arrive while the daemon restarts are refused", "port", port, "err", err)
	}
	return ln, nil
}
