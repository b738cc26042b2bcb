/** Makes a certificate for the tests, so that the repository holds no key. */
import { generateKeyPairSync, sign, X509Certificate } from "node:crypto";

const SEQUENCE = 0x30;

/** Encodes a value in DER. */
function der(tag: number, ...parts: Uint8Array[]): Buffer {
  const content = Buffer.concat(parts);
  const { length } = content;
  const size = length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff];
  return Buffer.concat([Buffer.from([tag, ...size]), content]);
}

/** Returns a certificate whose common name is `host`, and its key, in PEM. */
export function selfSigned(host: string): { cert: string; key: string } {
  const { publicKey, privateKey } = generateKeyPairSync("ed25519");
  const identifier = (hex: string): Buffer => der(0x06, Buffer.from(hex, "hex"));
  const ed25519 = der(SEQUENCE, identifier("2b6570"));
  const name = der(SEQUENCE, der(0x31, der(SEQUENCE, identifier("550403"), der(0x0c, Buffer.from(host)))));
  const validity = der(SEQUENCE, der(0x17, Buffer.from("200101000000Z")), der(0x18, Buffer.from("99991231235959Z")));
  const serial = der(0x02, Buffer.from([1]));
  const body = der(SEQUENCE, serial, ed25519, name, validity, name, publicKey.export({ type: "spki", format: "der" }));
  const certificate = der(SEQUENCE, body, ed25519, der(0x03, Buffer.from([0]), sign(null, body, privateKey)));
  return { cert: new X509Certificate(certificate).toString(), key: privateKey.export({ type: "pkcs8", format: "pem" }) };
}
