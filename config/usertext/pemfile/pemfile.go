// Package pemfile loads certificates and keys from the PEM files of users (RFC 7468).
package pemfile

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"

	"nodenet/config/usertext"
)

// Pair is a certificate with its chain and key.
type Pair struct {
	tls.Certificate
	// Skipped tells of damaged blocks, such as an intermediate certificate, without which the pair still loads.
	Skipped error
}

// LoadPair reads a chain of certificates and its key. Errors name the file.
func LoadPair(certFile, keyFile string) (Pair, error) {
	cert, err := read(certFile)
	if err != nil {
		return Pair{}, err
	}
	key, err := read(keyFile)
	if err != nil {
		return Pair{}, err
	}
	p := Pair{Skipped: cmp.Or(cert.skipped, key.skipped)}
	if p.Certificate, err = tls.X509KeyPair(cert.blocks, key.blocks); err != nil {
		if key.encrypted {
			return Pair{}, fmt.Errorf("%s: the private key is encrypted: save it without a passphrase, with "+
				"`openssl pkey -in FILE -out NEWFILE`", keyFile)
		}
		return Pair{}, cmp.Or(p.Skipped, fmt.Errorf("%s and %s: %w", certFile, keyFile, err))
	}
	return p, nil
}

// Pool is the certificates of authorities.
type Pool struct {
	*x509.CertPool
	Skipped error // as in Pair
}

// LoadPool reads at least one certificate. Errors name the file.
func LoadPool(path string) (Pool, error) {
	f, err := read(path)
	if err != nil {
		return Pool{}, err
	}
	p := Pool{x509.NewCertPool(), f.skipped}
	if !p.AppendCertsFromPEM(f.blocks) {
		return Pool{}, cmp.Or(f.skipped, fmt.Errorf("%s has no certificate in PEM", path))
	}
	return p, nil
}

// LoadCertificates returns the certificates of a file in DER, at least one, and nothing else that it has. Errors name
// the file.
func LoadCertificates(path string) (certs [][]byte, _ error) {
	f, err := read(path)
	if err != nil {
		return nil, err
	}
	for block, rest := pem.Decode(f.blocks); block != nil; block, rest = pem.Decode(rest) {
		if _, err := x509.ParseCertificate(block.Bytes); err == nil {
			certs = append(certs, block.Bytes)
		}
	}
	if len(certs) == 0 {
		return nil, cmp.Or(f.skipped, fmt.Errorf("%s has no certificate in PEM", path))
	}
	return certs, nil
}

// file has the intact blocks of a file in their plain form.
type file struct {
	blocks    []byte
	skipped   error
	encrypted bool // a block needs a passphrase (RFC 7468 section 11, RFC 1421 section 4.6.1.1)
}

var begin = []byte("-----BEGIN")

// read decodes each block by itself, because pem.Decode passes over a damaged one in silence. That also separates
// the blocks of files that were joined without a line end. Text between blocks may be anything.
func read(path string) (file, error) {
	t, err := usertext.PEM.ReadFile(path)
	if err != nil {
		return file{}, err
	}
	parts := bytes.Split(t.Bytes, begin)
	if len(parts) == 1 && len(t.Bytes) > 1 && t.Bytes[0] == 0x30 && t.Flaws.Count > 0 { // an ASN.1 SEQUENCE
		return file{}, fmt.Errorf("%s is binary (DER or PKCS #12): convert it to PEM with openssl", path)
	}
	var f file
	var skipped usertext.Flaws
	line := 1
	for i, part := range parts {
		if i > 0 {
			if block, _ := pem.Decode(unindented(part)); block != nil {
				f.blocks = append(f.blocks, pem.EncodeToMemory(block)...)
				f.encrypted = f.encrypted || block.Type == "ENCRYPTED PRIVATE KEY" || block.Headers["DEK-Info"] != ""
			} else {
				skipped.Add(line, "the block that begins here is damaged or cut off: copy it again")
			}
		}
		line += bytes.Count(part, []byte("\n"))
	}
	if len(f.blocks) == 0 && skipped.Count == 0 {
		return f, fmt.Errorf("%s: %w", path, t.Flaws.Explain(fmt.Errorf("not PEM: no line begins with %s", begin)))
	}
	if skipped.Count > 0 {
		f.skipped = fmt.Errorf("%s: %d of %d blocks skipped: %w", path, skipped.Count, len(parts)-1, skipped.Err())
	}
	return f, nil
}

// unindented returns a block, of which rest is the part after "-----BEGIN", without spaces around its lines.
func unindented(rest []byte) []byte {
	out := append(bytes.Clone(begin), ' ')
	for line := range bytes.Lines(rest) {
		out = append(append(out, bytes.TrimSpace(line)...), '\n')
	}
	return out
}
