package tables

import (
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (r Reader) EncKey(host wire.PublicKey) (k store.EncKey, err error) {
	ok, err := r.Conn.One(func(row Row) { k = store.EncKey{EncPub: row.Text(0), Sig: row.Text(1), At: row.Time(2)} },
		"SELECT enc_pub, sig, at FROM enc_ads WHERE host_pubkey = ?", host)
	return k, requireFound(ok, err)
}

func (r Reader) EncAd(host wire.PublicKey) (ad store.EncAd, err error) {
	ok, err := r.Conn.One(func(row Row) { ad = store.EncAd{Record: row.Bytes(0), Sig: row.Text(1), At: row.Time(2)} },
		"SELECT record, sig, at FROM enc_ad_records WHERE host_pubkey = ? AND length(record) <= ?", host, store.MaxEncAdBytes)
	return ad, requireFound(ok, err)
}

func (t *Tx) PutEncKey(host wire.PublicKey, name string, k store.EncKey) error {
	return t.Conn.Send(upsert("enc_ads", "host_pubkey", "host_pubkey, host_name, enc_pub, sig, at"),
		host, name, k.EncPub, k.Sig, k.At)
}

func (t *Tx) PutEncAd(host wire.PublicKey, ad store.EncAd) error {
	return t.Conn.Send(upsert("enc_ad_records", "host_pubkey", "host_pubkey, record, sig, at"),
		host, ad.Record, ad.Sig, ad.At)
}
