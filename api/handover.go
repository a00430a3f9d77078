package api

// PathHandover lets nodenet use ports that other programs of the host had: POST Handover → []PortOwner.
const PathHandover = "/v1/handover"

// Handover names ports of this node, in all protocols and on all addresses.
type Handover struct {
	Ports []uint16 `json:"ports"`
}

// PortOwner is a container or host program that had a port.
type PortOwner struct {
	Port     uint16 `json:"port"`
	Protocol string `json:"protocol"`
	Owner    string `json:"owner"`
}
