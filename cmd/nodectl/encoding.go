package main

import (
	"errors"

	"github.com/spf13/cobra"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
)

// encodingFlag adds --encoding to an importer. Without the flag, *e stays nil.
func encodingFlag(cmd *cobra.Command, e *encoding.Encoding) {
	const usage = "the `ENCODING` of files without a byte-order mark, such as windows-1251 or shift_jis (default UTF-8)"
	cmd.Flags().Func("encoding", usage, func(name string) (err error) {
		*e, err = htmlindex.Get(name)
		if err != nil {
			return errors.New("unknown encoding: use a name such as windows-1252, iso-8859-2, koi8-r, shift_jis or gbk")
		}
		return nil
	})
}
