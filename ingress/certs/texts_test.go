package certs

// Faults returns the texts of the problems.
func (c *Certs) Faults() (texts []string) {
	for _, p := range c.Status().Problems {
		texts = append(texts, p.Text)
	}
	return texts
}
