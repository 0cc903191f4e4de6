package wire

// This file checks the objects nested in an envelope.

const noLimit = 1 << 30

func (c *envelopeCheck) checkMeta() error {
	lists := 0
	err := c.checkObject("meta", func(name []byte) error {
		switch string(name) {
		case "mentions":
			lists++
			return c.checkStrings(noLimit, noLimit, "meta.mentions")
		case "directives":
			lists++
			return c.checkStrings(noLimit, noLimit, "meta.directives")
		case "tags":
			lists++
			return c.checkStrings(noLimit, noLimit, "meta.tags")
		case "task_refs":
			lists++
			return c.checkStrings(noLimit, noLimit, "meta.task_refs")
		case "hop":
			n, err := c.checkInteger("meta.hop")
			c.require(n >= 0 && n <= 1000, "meta.hop")
			return err
		case "origin": // other programs add values to this and to sender_verification
			_, err := c.checkShortString(300, "meta.origin")
			return err
		case "project":
			_, err := c.checkShortString(300, "meta.project")
			return err
		case "project_key":
			_, err := c.checkShortString(300, "meta.project_key")
			return err
		case "sender_verification":
			_, err := c.checkShortString(300, "meta.sender_verification")
			return err
		case "local_names":
			return c.checkLocalNames()
		}
		return c.skipValue()
	})
	c.require(lists == 4, "meta") // counting is enough, because the cursor rejects duplicate names
	return err
}

func (c *envelopeCheck) checkLocalNames() error {
	return c.checkArray(100, "meta.local_names", func() error {
		s, err := c.checkString("meta.local_names")
		c.require(ValidAgentName(s), "meta.local_names")
		return err
	})
}

func (c *envelopeCheck) checkAuthority() error {
	if c.peek() == 'n' {
		return c.skipValue()
	}
	var ownerSig, ownerFP, grant, sessionSig bool
	err := c.checkObject("authority", func(name []byte) (err error) {
		switch string(name) {
		case "owner_sig":
			ownerSig = true
			_, err = c.checkString("authority.owner_sig")
		case "owner_fp":
			ownerFP = true
			_, err = c.checkString("authority.owner_fp")
		case "session_sig":
			sessionSig = true
			_, err = c.checkString("authority.session_sig")
		case "grant":
			grant = true
			err = c.checkGrant()
		default:
			err = c.skipValue()
		}
		return err
	})
	byOwner := ownerSig && ownerFP && !grant && !sessionSig
	byGrant := grant && sessionSig && !ownerFP
	c.require(byOwner || byGrant, "authority")
	return err
}

func (c *envelopeCheck) checkGrant() error {
	const fault = "authority.grant"
	members := 0
	err := c.checkObject(fault, func(name []byte) error {
		switch string(name) {
		case "v":
			members++
			return c.checkConstant(2, fault)
		case "caps":
			members++
			return c.checkStrings(noLimit, noLimit, fault)
		case "id", "iss", "sub", "agent", "host", "iat", "exp", "nonce", "sig":
			members++
			_, err := c.checkString(fault)
			return err
		}
		return c.skipValue()
	})
	c.require(members == 11, fault)
	return err
}

func (c *envelopeCheck) checkEnc() error {
	if c.peek() == 'n' {
		return c.skipValue()
	}
	c.head.Sealed = true
	members := 0
	err := c.checkObject("enc", func(name []byte) error {
		switch string(name) {
		case "v":
			members++
			return c.checkConstant(1, "enc.v")
		case "alg":
			members++
			s, err := c.checkString("enc.alg")
			c.require(string(s) == SealAlg, "enc.alg")
			return err
		case "epk":
			members++
			s, err := c.checkString("enc.epk")
			var key [32]byte
			c.require(decode32(&key, s), "enc.epk")
			return err
		case "nonce":
			members++
			s, err := c.checkString("enc.nonce")
			_, ok := decodeNonce(s)
			c.require(ok, "enc.nonce")
			return err
		case "body":
			members++
			s, err := c.checkString("enc.body")
			c.require(len(s) > 0, "enc.body")
			c.encBody = s
			return err
		}
		return c.skipValue()
	})
	c.require(members == 5, "enc")
	return err
}

func (c *envelopeCheck) checkSig() error {
	members := 0
	err := c.checkObject("sig", func(name []byte) error {
		switch string(name) {
		case "alg", "host", "key", "value":
			members++
			_, err := c.checkString("sig")
			return err
		}
		return c.skipValue()
	})
	c.require(members == 4, "sig")
	return err
}
