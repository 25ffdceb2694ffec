// User tokens, as in docs/backend/tokens.md. The application backend signs a JWT for a user, and
// the nodes verify it with the public key or the shared secret.

package backend

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

// The two minimums are those that RFC 7518 requires for HS256 and RS256.
const (
	defaultLifetime     = time.Hour
	tokenSecretBytesMin = 32
	rsaBitsMin          = 2048
)

// SignerOptions configure a [TokenSigner]. The type of the key decides the algorithm.
type SignerOptions struct {
	// PrivateKey is an Ed25519, P-256 or RSA key in PEM (PKCS #8).
	PrivateKey []byte
	// Secret replaces PrivateKey: at least 32 bytes that the nodes have, too.
	Secret []byte
	// KeyID is the key's `kid`. It is required if `auth.jwks` has several keys.
	KeyID string
	// Issuer and Audience are the values of `auth.issuer` and `auth.audience`, if the nodes set them.
	Issuer, Audience string
}

// TokenOptions configure one token.
type TokenOptions struct {
	// Lifetime is an hour by default, and at least a second.
	Lifetime time.Duration
	// DeviceID lets the token open streams of this device only.
	DeviceID string
}

// TokenSigner mints the tokens with which the apps of your users connect.
type TokenSigner struct {
	method                  jwt.SigningMethod
	key                     any
	keyID, issuer, audience string
}

// NewTokenSigner fails if the key is malformed, or if its type or size is not supported.
func NewTokenSigner(options SignerOptions) (*TokenSigner, error) {
	key, err := parseKey(options)
	if err != nil {
		return nil, err
	}
	method := chooseMethod(key)
	if method == nil {
		return nil, errors.New("the signer cannot use this key; " +
			"use Ed25519, P-256, RSA of at least 2048 bits, or a secret of at least 32 bytes")
	}
	return &TokenSigner{method, key, options.KeyID, options.Issuer, options.Audience}, nil
}

func parseKey(options SignerOptions) (any, error) {
	if (options.PrivateKey == nil) == (options.Secret == nil) {
		return nil, errors.New("cannot sign tokens; set either PrivateKey or Secret")
	}
	if options.Secret != nil {
		return slices.Clone(options.Secret), nil
	}
	block, _ := pem.Decode(options.PrivateKey)
	if block == nil || block.Type != "PRIVATE KEY" {
		return nil, errors.New("the private key is not PKCS #8 in PEM; convert it with `openssl pkey`")
	}
	return x509.ParsePKCS8PrivateKey(block.Bytes)
}

// chooseMethod returns nil for a key that is too short, or of an unsupported type or curve.
func chooseMethod(key any) jwt.SigningMethod {
	switch key := key.(type) {
	case []byte:
		if len(key) >= tokenSecretBytesMin {
			return jwt.SigningMethodHS256
		}
	case *rsa.PrivateKey:
		if key.N.BitLen() >= rsaBitsMin {
			return jwt.SigningMethodRS256
		}
	case *ecdsa.PrivateKey:
		if key.Curve == elliptic.P256() {
			return jwt.SigningMethodES256
		}
	case ed25519.PrivateKey:
		return jwt.SigningMethodEdDSA
	}
	return nil
}

// Mint returns a token of a user. It fails if the id or the lifetime is invalid.
func (s *TokenSigner) Mint(userID string, options TokenOptions) (string, error) {
	if err := checkUserID(userID); err != nil {
		return "", err
	}
	lifetime := cmp.Or(options.Lifetime, defaultLifetime)
	// The claims have whole seconds, so a shorter token could expire when it is issued.
	if lifetime < time.Second {
		return "", fmt.Errorf("the token's lifetime is %v; it must be at least a second", lifetime)
	}
	now := time.Now()
	claims := jwt.MapClaims{"sub": userID, "iat": now.Unix(), "exp": now.Add(lifetime).Unix()}
	optional := map[string]string{"iss": s.issuer, "aud": s.audience, "device_id": options.DeviceID}
	for name, value := range optional {
		if value != "" {
			claims[name] = value
		}
	}
	token := jwt.NewWithClaims(s.method, claims)
	if s.keyID != "" {
		token.Header["kid"] = s.keyID
	}
	return token.SignedString(s.key)
}
