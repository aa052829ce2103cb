// Prints what Go's crypto/x509 says about chains of certificates, for the tests of src/tls/chain.
//
// Each line of the input has a host, a trusted certificate and the presented ones, in hexadecimal DER. The host
// "-" stands for a client. Each line of the output is "ok", or the reason for the refusal.
package main

import (
	"bufio"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"log"
	"os"
	"strings"
)

// verify passes the same options as crypto/tls.
func verify(host string, encoded []string) error {
	var certificates []*x509.Certificate
	for _, text := range encoded {
		der, err := hex.DecodeString(text)
		if err != nil {
			log.Fatal(err)
		}
		certificate, err := x509.ParseCertificate(der)
		if err != nil {
			return err
		}
		certificates = append(certificates, certificate)
	}
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	if host == "-" {
		options.KeyUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	} else {
		options.DNSName = host
	}
	options.Roots.AddCert(certificates[0])
	for _, intermediate := range certificates[2:] {
		options.Intermediates.AddCert(intermediate)
	}
	_, err := certificates[1].Verify(options)
	return err
}

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if err := verify(words[0], words[1:]); err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println("ok")
		}
	}
}
