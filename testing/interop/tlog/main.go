// Command tlog checks Zabra's keys, checkpoints and proofs with the packages of Go's checksum database.
//
// Usage: go run . PUBLIC_KEY PRIVATE_KEY_FILE PROOFS_FILE
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

// proof is the output of `zabra archive prove`.
type proof struct {
	Type          string      `json:"type"`
	Checkpoint    string      `json:"checkpoint"`
	OldCheckpoint string      `json:"old_checkpoint"`
	Index         int64       `json:"index"`
	Leaf          []byte      `json:"leaf"`
	Hashes        []tlog.Hash `json:"hashes"`
}

type keys struct {
	verifier note.Verifier
	signer   note.Signer
}

// open verifies a checkpoint and returns its tree. Ed25519 is deterministic, so signing the same text again
// must reproduce the checkpoint byte for byte.
func (k keys) open(checkpoint string) (tlog.Tree, error) {
	opened, err := note.Open([]byte(checkpoint), note.VerifierList(k.verifier))
	if err != nil {
		return tlog.Tree{}, err
	}
	signed, err := note.Sign(&note.Note{Text: opened.Text}, k.signer)
	if err != nil || string(signed) != checkpoint {
		return tlog.Tree{}, errors.Join(errors.New("signing the text again gives another note"), err)
	}
	lines := strings.Split(opened.Text, "\n")
	size, sizeErr := strconv.ParseInt(lines[1], 10, 64)
	root, rootErr := tlog.ParseHash(lines[2])
	return tlog.Tree{N: size, Hash: root}, errors.Join(sizeErr, rootErr)
}

func (k keys) check(p proof) error {
	tree, err := k.open(p.Checkpoint)
	if err != nil {
		return err
	}
	if p.Type == "inclusion" {
		return tlog.CheckRecord(p.Hashes, tree.N, tree.Hash, p.Index, tlog.RecordHash(p.Leaf))
	}
	old, err := k.open(p.OldCheckpoint)
	if err != nil {
		return err
	}
	return tlog.CheckTree(p.Hashes, tree.N, tree.Hash, old.N, old.Hash)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: go run . PUBLIC_KEY PRIVATE_KEY_FILE PROOFS_FILE")
	}
	private := strings.TrimSpace(string(must(os.ReadFile(os.Args[2]))))
	k := keys{must(note.NewVerifier(os.Args[1])), must(note.NewSigner(private))}
	count := 0
	for decoder := json.NewDecoder(must(os.Open(os.Args[3]))); decoder.More(); count++ {
		var p proof
		if err := decoder.Decode(&p); err != nil {
			log.Fatal(err)
		}
		if err := k.check(p); err != nil {
			log.Fatalf("proof %d: %v", count, err)
		}
	}
	fmt.Printf("%d proofs hold\n", count)
}
