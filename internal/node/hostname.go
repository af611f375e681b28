package node

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"

	"github.com/roomlog/roomlog/raftlog/vfs"
)

// Clients connect to the address that they are told, and refuse a certificate without its
// host name. Then every publish to that node would hang. So such a node does not start. If
// all clients check another name (ServerName in their tls.Config), the file excuseFile in the
// data directory allows it.
const excuseFile = "host-not-in-certificate"

// excuseOldData allows this for clusters that were founded before checkHost existed. Their
// data directories have no lives.json yet.
func (n *Node) excuseOldData() error {
	exists, err := vfs.Exists(n.cfg.FS, filepath.Join(n.data.path, livesFile))
	if exists || err != nil || n.replicasHeld() == 0 {
		return nil
	}
	return writeDurably(n.cfg.FS, filepath.Join(n.data.path, excuseFile), nil)
}

// nameOf returns the address with the host name of listen, if the certificate has that name but not the address that it
// leads to. Clients are told the name then. One that leads to this machine alone would not help them.
func nameOf(listen, bound string, cert tls.Certificate) string {
	name, _, _ := net.SplitHostPort(listen)
	host, port, err := net.SplitHostPort(bound)
	if err != nil || name == "" || net.ParseIP(name) != nil || isLoopback(bound) || len(cert.Certificate) == 0 {
		return ""
	}
	leaf, err := x509.ParseCertificate(cert.Certificate[0])
	if err != nil || leaf.VerifyHostname(host) == nil || leaf.VerifyHostname(name) != nil {
		return ""
	}
	return net.JoinHostPort(name, port)
}

// isExcused reports whether all clients check another name.
func (n *Node) isExcused() bool {
	exists, err := vfs.Exists(n.cfg.FS, filepath.Join(n.cfg.DataDir, excuseFile))
	return exists || errors.Is(err, fs.ErrPermission) // An operator may have created it as another user.
}

// namesHost reports whether the certificate has the host name that clients are told. An address or certificate
// that cannot be read is refused elsewhere.
func (n *Node) namesHost(cert tls.Certificate) (host string, named bool) {
	host, _, err := net.SplitHostPort(n.listen)
	if err != nil || len(cert.Certificate) == 0 {
		return host, true
	}
	leaf, err := x509.ParseCertificate(cert.Certificate[0])
	return host, err != nil || leaf.VerifyHostname(host) == nil
}

// checkHost checks that the certificate has the host name that clients are told. If so, it
// removes excuseFile. If not, it is an error when clients must go where they are told.
func (n *Node) checkHost(cert tls.Certificate, must bool) error {
	excuse := filepath.Join(n.cfg.DataDir, excuseFile)
	host, named := n.namesHost(cert)
	if named {
		n.cfg.FS.Remove(excuse)
		return nil
	}
	if must && !n.isExcused() {
		return fmt.Errorf("the certificate does not name %s, where clients are told to find this node: they would refuse it. "+
			"Make another where its authority is, and put the files here (if all clients check another name, create the file %s instead):\n"+
			"  roomlog certs --out DIR --node %s=%s", host, excuse, n.cfg.Name, host)
	}
	n.log.Warn("the certificate does not name the host that clients are told: they refuse it, unless they check another name",
		"host", host, "remedy", fmt.Sprintf("roomlog certs --out DIR --node %s=%s", n.cfg.Name, host))
	return nil
}
