package state

// providerPrefixes returns the prefixes that a cloud provider may route to a node.
func (v *View) providerPrefixes(*NodeView) []Attraction { return nil }
