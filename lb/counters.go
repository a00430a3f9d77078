package lb

import "nodenet/lb/nft"

// readDenied returns how many packets each chain of policies dropped since the table was made, in the calling
// thread's network namespace.
func readDenied() (map[string]uint64, error) {
	k, err := nft.Open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = k.Close() }()
	out := make(map[string]uint64)
	for _, c := range policyChains(nil) {
		if c.Type != "" {
			continue
		}
		counters, err := k.Counters("inet", c.Name)
		if err != nil {
			return nil, err
		}
		for _, n := range counters {
			out[c.Name] += n
		}
	}
	return out, nil
}
